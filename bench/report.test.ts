import { afterAll, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Section, writeDocs } from "./report.ts"

const root = mkdtempSync(join(tmpdir(), "ovl-bench-"))
const [page, readme] = [join(root, "docs/benchmarks.md"), join(root, "README.md")]
mkdirSync(join(root, "docs"))
afterAll(() => rmSync(root, { recursive: true }))

const marked = (part: string) => `before\n<!-- bench:start -->\n${part}\n<!-- bench:end -->\nafter\n`
const reference = { name: "other 1.0", value: 8 }
const SECTIONS: Section[] = [
  { title: "Times", rows: [{ what: "start", unit: "ms", ovl: 2, reference, isHeadline: true }] },
  { title: "Sizes", rows: [{ what: "files", unit: "kB", ovl: 27 }] },
]

test("the page gets all rows and the README the headline rows", () => {
  for (const path of [page, readme]) writeFileSync(path, marked("old"))
  writeDocs(root, SECTIONS, "One run.")
  const head = "| what | ovl | reference | ovl / reference |\n| --- | --- | --- | --- |"
  const times = `${head}
| start | 2 ms | 8 ms: other 1.0 | 0.25 (lower is better) |`
  expect(readFileSync(readme, "utf8")).toBe(marked(times))
  expect(readFileSync(page, "utf8")).toBe(
    marked(`One run.\n\n## Times\n\n${times}\n\n## Sizes\n\n${head}\n| files | 27 kB | - | - |`),
  )
})

test("neither file changes if one lacks its marks", () => {
  writeFileSync(page, marked("old"))
  writeFileSync(readme, "no marks\n")
  expect(() => writeDocs(root, SECTIONS, "One run.")).toThrow("README.md: <!-- bench:start -->")
  expect(readFileSync(page, "utf8")).toBe(marked("old"))
})
