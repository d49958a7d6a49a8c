/** `make vm`: runs scenarios on virtual Debian machines (docs/development/vm-scenarios.md). */
import { ovlCommand } from "../support/cluster.ts"
import { Runner } from "./runner.ts"
import { SCENARIOS } from "./scenario-table.ts"
import { Site } from "./site.ts"
import { count, oneOf, runHarness, UsageError } from "../support/harness.ts"

const NAMES = SCENARIOS.map(({ name }) => name)

async function main(words: string[], minutes: number): Promise<boolean> {
  const chosen = words.map((word) => SCENARIOS[NAMES.indexOf(oneOf(NAMES, word, "scenario"))]!)
  if (process.arch !== "x64") throw new UsageError("requires an x86-64 host")
  const site = new Site(ovlCommand()[0]!, minutes)
  try {
    const runner = new Runner(site, SCENARIOS)
    for (const scenario of chosen.length > 0 ? chosen : SCENARIOS) await runner.run(scenario)
    const { passed, failed, skipped } = runner.counts
    console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`)
    return failed === 0
  } finally {
    await site.close()
  }
}

const positionals = { placeholder: "[SCENARIO...]", help: `scenarios: ${NAMES.join(" ")}` }
const options = { minutes: count("how long the application of small-host runs", 5, 1) }
await runHarness({ name: "vm", options, positionals, run: ({ minutes }, words) => main(words, minutes) })
