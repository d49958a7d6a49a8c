/** Runs the `console` blocks of all pages, and compares their output. `bun scripts/manual.ts --write` updates the pages. */
import { readPages } from "../support/console-page.ts"
import { ROOT } from "../support/environment.ts"
import { describePages } from "./page-commands.ts"

describePages(readPages(ROOT))
