/**
 * Simulates clusters with one bug in the core until an invariant fails: `make sim-mutants`. A mutant that is not caught shows
 * a gap in the simulation; one whose patch does not match the source must be updated.
 *
 * Exit status 1 unless each of them was caught.
 */
import { inParallel } from "../support/in-parallel.ts"
import { PLAIN, runWorker } from "./worker-process.ts"
import { MUTANTS } from "./mutants.ts"
import { count, runHarness, UsageError, type Values } from "../support/harness.ts"

const OPTIONS = {
  // Most mutants are caught within a hundred seeds; the rarest need about a thousand.
  seeds: count("simulations of a mutant at most", 20_000, 1),
  jobs: count("processes at a time", 2, 1),
}

/** Prints a line of the table; returns whether the mutant was caught. */
async function hunt(name: string, count: number): Promise<boolean> {
  let steps = 0
  let verdict = `NOT CAUGHT in ${count} simulations`
  let isCaught = false
  await runWorker({ ...PLAIN, count, untilFailure: true, mutant: name }, (line) => {
    if ("stale" in line) {
      verdict = `OUTDATED: ${line.stale}`
      return true
    }
    const { seed, failure } = line.result
    steps += line.result.steps
    if (failure === null) return true
    isCaught = true
    verdict = `seed ${String(seed).padEnd(4)} ${failure.invariant.padEnd(7)} ${String(steps).padStart(8)} steps`
    return true
  })
  console.log(`${isCaught ? "caught" : "FAILED"}  ${name.padEnd(72)} ${verdict}`)
  return isCaught
}

async function main({ seeds, jobs }: Values<typeof OPTIONS>, texts: string[]): Promise<boolean> {
  const wanted = MUTANTS.filter(({ name }) => texts.length === 0 || texts.some((text) => name.includes(text)))
  if (wanted.length === 0) throw new UsageError(`no mutant's name contains ${texts.join(" or ")}`)
  let caught = 0
  const hunts = wanted.map(({ name }) => async () => {
    if (await hunt(name, seeds)) caught++
  })
  await inParallel(hunts, jobs)
  console.log(`sim-mutants: ${caught} of ${wanted.length} caught`)
  return caught === wanted.length
}

const positionals = { placeholder: "[TEXT...]", help: "With texts, only mutants whose name contains one of them." }
await runHarness({ name: "sim-mutants", options: OPTIONS, positionals, run: main })
