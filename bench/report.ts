/** Lays out the rows of a run: for the terminal, for docs/benchmarks.md and for the README. */
import { readFileSync, writeFileSync } from "node:fs"
import { cpus, release } from "node:os"
import { join } from "node:path"
import type { Row } from "./benchmark.ts"
import { cellsOf, HEADINGS } from "./figures.ts"

const START_MARK = "<!-- bench:start -->"
const END_MARK = "<!-- bench:end -->"

export interface Section {
  title: string
  rows: Row[]
}

export function describeHost(): string {
  const all = cpus()
  return `${all[0]?.model.trim() ?? "unknown processor"}, ${all.length} cores, Linux ${release()}`
}

export function textTable(rows: readonly Row[]): string {
  const table = [HEADINGS, ...rows.map(cellsOf)]
  const widths = HEADINGS.map((_, column) => Math.max(...table.map((line) => line[column]!.length)))
  const padded = (line: string[]) => line.map((cell, column) => cell.padEnd(widths[column]!))
  return table.map((line) => padded(line).join("  ").trimEnd()).join("\n")
}

function markdownTable(rows: readonly Row[]): string {
  const lines = [HEADINGS, HEADINGS.map(() => "---"), ...rows.map(cellsOf)]
  return lines.map((line) => `| ${line.join(" | ")} |`).join("\n")
}

/** Writes all rows to docs/benchmarks.md and the headline rows to README.md, or throws and writes neither. */
export function writeDocs(root: string, sections: readonly Section[], caption: string): void {
  const tables = sections.map(({ title, rows }) => `## ${title}\n\n${markdownTable(rows)}`)
  const headlines = sections.flatMap(({ rows }) => rows.filter((row) => row.isHeadline))
  const pages = [
    { path: join(root, "docs/benchmarks.md"), blocks: [caption, ...tables] },
    { path: join(root, "README.md"), blocks: [markdownTable(headlines)] },
  ].map(({ path, blocks }) => ({ path, text: withMarkedPart(path, blocks.join("\n\n")) }))
  for (const { path, text } of pages) writeFileSync(path, text)
}

/** The text of a page, with `part` between its marks. */
function withMarkedPart(path: string, part: string): string {
  const text = readFileSync(path, "utf8")
  const [start, end] = [text.indexOf(START_MARK), text.indexOf(END_MARK)]
  if (start < 0 || end < start) throw new Error(`${path}: ${START_MARK} and ${END_MARK} are missing`)
  return `${text.slice(0, start)}${START_MARK}\n${part}\n${text.slice(end)}`
}
