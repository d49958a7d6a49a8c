/** Runs the `console` blocks of all pages, and compares their output. `bun scripts/first-day.ts --write` updates the pages. */
import { readPages } from "../support/console-page.ts"
import { ROOT } from "../support/environment.ts"
import { describePages } from "./page-commands.ts"

// The first day's page is among them, because a page may use the lab of an earlier one.
describePages(readPages(ROOT))
