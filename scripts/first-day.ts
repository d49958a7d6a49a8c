/**
 * Runs every command of docs/guide/first-day.md and of the other pages with `console` blocks, and reports where the output
 * differs from the page; `--write` updates those outputs, except where only masked parts differ. It needs root and `dist/ovl`.
 *
 *   bun scripts/first-day.ts [--write]
 */
import { writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { readPages, withOutputs } from "../test/support/console-page.ts"
import { differences, runPages } from "../test/support/page-runner.ts"

const ROOT = resolve(import.meta.dir, "..")

const pages = readPages(ROOT)
const results = await runPages(pages)
console.log(differences(results))
for (const [path, ofPage] of results) {
  const changed = new Map(ofPage.filter(({ same }) => !same).map(({ command, actual }) => [command, actual]))
  if (process.argv.includes("--write")) {
    writeFileSync(join(ROOT, path), withOutputs(pages.get(path)!, changed))
    console.log(`${path}: ${changed.size} of ${ofPage.length} outputs renewed`)
  } else {
    console.log(`${path}: ${ofPage.length - changed.size} outputs as shown, ${changed.size} different`)
    if (changed.size > 0) process.exitCode = 1
  }
}
