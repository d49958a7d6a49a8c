/**
 * `make docs`: builds the pages as a static site with search in dist/docs, by mdBook. The sidebar follows the index pages, and
 * the sample labs are copied beside the pages, so that every link works without a server.
 */
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ROOT } from "./compile.ts"
import { contentsOf, type Entry } from "./doc-contents.ts"
import { builtPages } from "./published-docs.ts"

const MDBOOK = join(ROOT, ".cache/mdbook/bin/mdbook")
const SITE = join(ROOT, "dist/docs")

/** The default preprocessors would rename README.md, and leave the links to it broken. */
const BOOK = `[book]
title = "ovl"
[build]
use-default-preprocessors = false
[output.html]
no-section-label = true
smart-punctuation = false
print.enable = false
fold.enable = true
`

function summary(): string {
  const lines = ({ path, title, below }: Entry, indent = ""): string[] => [
    `${indent}- [${title}](${path})`,
    ...below.flatMap((entry) => lines(entry, `${indent}  `)),
  ]
  const parts = contentsOf(ROOT).flatMap(({ title, entries }) => [
    `# ${title}`,
    ...entries.flatMap((entry) => lines(entry)),
  ])
  return ["# Summary", "[Overview](README.md)", "[Contents](docs/README.md)", ...parts, ""].join("\n")
}

const book = mkdtempSync(join(tmpdir(), "ovl-docs-"))
try {
  mkdirSync(join(book, "src"))
  for (const path of ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "docs", "labs", "schemas"])
    cpSync(join(ROOT, path), join(book, "src", path), { recursive: true })
  for (const [path, text] of builtPages()) writeFileSync(join(book, "src", path), text)
  writeFileSync(join(book, "src/SUMMARY.md"), summary())
  writeFileSync(join(book, "book.toml"), BOOK)
  const { exitCode, stderr } = Bun.spawnSync([MDBOOK, "build", "--dest-dir", SITE, book])
  // A warning means lost text, such as an unclosed HTML tag.
  if (exitCode !== 0 || /WARN|ERROR/.test(stderr.toString())) throw new Error(`mdbook: ${stderr}`)
  console.log(`open ${join(SITE, "index.html")}`)
} finally {
  rmSync(book, { recursive: true })
}
