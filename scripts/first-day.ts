/**
 * Runs every command of docs/guide/first-day.md and of the other pages with `console` blocks, and reports where the output
 * differs from the page; `--write` updates those outputs, except where only masked parts differ. It needs root and `dist/ovl`.
 *
 *   bun scripts/first-day.ts [--write]
 */
import { writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { readPages, withOutputs } from "../test/support/console-page.ts"
import { differences, startLaptop } from "../test/support/page-runner.ts"

const ROOT = resolve(import.meta.dir, "..")

await using laptop = await startLaptop()
for (const [path, page] of readPages(ROOT)) {
  const ofPage = await laptop.runPage(page)
  process.stdout.write(differences(path, ofPage))
  const changed = new Map(ofPage.filter(({ same }) => !same).map(({ command, actual }) => [command, actual]))
  if (process.argv.includes("--write")) {
    writeFileSync(join(ROOT, path), withOutputs(page, changed))
    console.log(`${path}: ${changed.size} of ${ofPage.length} outputs renewed`)
  } else {
    console.log(`${path}: ${ofPage.length - changed.size} outputs as shown, ${changed.size} different`)
    if (changed.size > 0) process.exitCode = 1
  }
}
