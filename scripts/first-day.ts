/**
 * Runs every command of docs/guide/first-day.md and reports where its output differs from the page; `--write` updates those
 * outputs on the page, except where only masked parts differ. It needs root and `dist/ovl`.
 *
 *   bun scripts/first-day.ts [--write]
 */
import { readFileSync, writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { parsePage, withOutputs } from "../test/support/console-page.ts"
import { differences, runPage } from "../test/support/page-runner.ts"

const FILE = join(resolve(import.meta.dir, ".."), "docs/guide/first-day.md")

const page = parsePage(readFileSync(FILE, "utf8"))
const results = await runPage(page)
const changed = results.filter(({ same }) => !same)
console.log(differences(results))
if (process.argv.includes("--write")) {
  writeFileSync(FILE, withOutputs(page, new Map(changed.map(({ command, actual: said }) => [command, said]))))
  console.log(`docs/guide/first-day.md: ${changed.length} of ${results.length} outputs renewed`)
} else {
  console.log(
    `docs/guide/first-day.md: ${results.length - changed.length} outputs as shown, ${changed.length} different`,
  )
  process.exitCode = changed.length === 0 ? 0 : 1
}
