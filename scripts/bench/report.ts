/** Prints benchmark results as a table, for the terminal and for docs/benchmarks.md, with the hardware. */
import { readFileSync, writeFileSync } from "node:fs"
import { cpus, release } from "node:os"
import type { Row, TrackedFigure } from "./benchmark.ts"
import { type Comparison, gain } from "./compare.ts"

/** The lines of a table, the headings first. */
export type Cells = string[][]

export interface Host {
  cpu: string
  cores: number
  kernel: string
}

export function thisHost(): Host {
  const all = cpus()
  return { cpu: all[0]?.model.trim() ?? "unknown", cores: all.length, kernel: release() }
}

export function describeHost({ cpu, cores, kernel }: Host): string {
  return `${cpu}, ${cores} cores, Linux ${kernel}`
}

export function resultCells(rows: readonly Row[]): Cells {
  return [
    ["what", "ovl", "beside it", "compared", "to reach", ""],
    ...rows.map((row) => [
      row.what,
      row.ovl,
      row.reference,
      row.comparison,
      row.goal,
      row.reached ? "reached" : "missed",
    ]),
  ]
}

export function comparisonCells(comparisons: readonly Comparison[]): Cells {
  return [
    ["what", "released build", "this build", "gain"],
    ...comparisons.map((each) => [
      each.current.what,
      figureText(each.released),
      figureText(each.current),
      `${gain(each).toFixed(2)} x`,
    ]),
  ]
}

function figureText({ value, unit }: TrackedFigure): string {
  return `${value.toLocaleString("en-US", { maximumSignificantDigits: 3 })}${unit.startsWith("/") ? "" : " "}${unit}`
}

export function textTable(table: Cells): string {
  const widths = (table[0] ?? []).map((_, column) => Math.max(...table.map((line) => line[column]!.length)))
  const padded = (line: string[]) => line.map((cell, column) => cell.padEnd(widths[column]!))
  return table.map((line) => padded(line).join("  ").trimEnd()).join("\n")
}

function markdownTable([headings = [], ...lines]: Cells): string {
  return [headings, headings.map(() => "---"), ...lines].map((line) => `| ${line.join(" | ")} |`).join("\n")
}

/** Replaces the text between `<!-- MARK:start -->` and `<!-- MARK:end -->` of a page. Throws if they are missing. */
export function writeTable(path: string, mark: string, table: Cells, caption: string): void {
  const [startMark, endMark] = [`<!-- ${mark}:start -->`, `<!-- ${mark}:end -->`]
  const text = readFileSync(path, "utf8")
  const [start, end] = [text.indexOf(startMark), text.indexOf(endMark)]
  if (start < 0 || end < start) throw new Error(`${path}: ${startMark} and ${endMark} are missing`)
  writeFileSync(path, `${text.slice(0, start)}${startMark}\n${markdownTable(table)}\n\n${caption}\n${text.slice(end)}`)
}
