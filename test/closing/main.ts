/** `make closing`: records, suggests and closes random applications (docs/development/closing.md). */
import { messageOf } from "../../src/base/errors.ts"
import { engineVersion, whyNoDocker } from "../support/docker-host.ts"
import { count, requireRoot, runEach, runHarness, seed, type Values } from "../support/harness.ts"
import { startSite } from "./site.ts"
import { walk } from "./walk.ts"

const OPTIONS = {
  seed: seed("seed of the first walk"),
  seeds: count("number of walks, with this seed and the next ones", 1, 1),
}

async function main({ seed: first, seeds }: Values<typeof OPTIONS>): Promise<boolean> {
  process.env.OVL_TEST_DOCKER ??= "current"
  requireRoot("closing")
  const noDocker = whyNoDocker()
  if (noDocker !== null) throw new Error(`the walk needs Docker: ${noDocker}`)
  console.log(`closing: Docker ${engineVersion()}`)
  await using site = await startSite()
  const all = Array.from({ length: seeds }, (_, at) => first + at)
  return await runEach("closing", all, async (seed) => {
    const started = performance.now()
    try {
      const warnings = await walk(site, seed)
      const seconds = ((performance.now() - started) / 1_000).toFixed(1)
      console.log(
        `closing: seed ${seed}: passed in ${seconds} s; warnings: ${[...new Set(warnings)].join(", ") || "none"}`,
      )
      return true
    } catch (error) {
      console.log(`closing: ${messageOf(error)}\nto repeat it: make closing ARGS='--seed ${seed}'`)
      return false
    }
  })
}

await runHarness({ name: "closing", options: OPTIONS, run: main })
