/**
 * Runs every command of the pages with `console` blocks, or of those whose path contains a TEXT, and reports where the output
 * differs from the page; `--write` updates those outputs, except where only masked parts differ. It needs root and `dist/ovl`.
 *
 *   bun scripts/manual.ts [--write] [TEXT...]
 */
import { writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { readPages, withOutputs } from "../test/support/console-page.ts"
import { differences, runPage } from "../test/support/page-runner.ts"

const ROOT = resolve(import.meta.dir, "..")

const texts = process.argv.slice(2).filter((argument) => argument !== "--write")
const pages = [...readPages(ROOT)].filter(([path]) => texts.length === 0 || texts.some((text) => path.includes(text)))
if (pages.length === 0) throw new Error(`no page with commands has ${texts.join(" or ")} in its path`)

for (const [path, page] of pages) {
  const ofPage = await runPage(page)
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
