/**
 * Simulates clusters with one bug in the core until an invariant fails: `make sim-mutants`. A mutant that is not caught shows
 * a gap in the simulation; one whose patch does not match the source must be updated.
 *
 *   bun scripts/sim-mutants.ts [--seeds N] [--jobs N] [TEXT...]      only mutants whose name contains one of the texts
 *
 * Exit status 1 unless each of them was caught.
 */
import { parseArgs } from "node:util"
import { inParallel } from "../support/in-parallel.ts"
import { runWorker } from "./worker-process.ts"
import { MUTANTS } from "./mutants.ts"

/** Most mutants are caught within a hundred seeds; the rarest need about a thousand. */
const SEEDS = 20_000
const JOBS = 2

const { values: options, positionals } = parseArgs({
  options: {
    seeds: { type: "string", default: String(SEEDS) },
    jobs: { type: "string", default: String(JOBS) },
  },
  allowPositionals: true,
})

/** Prints a line of the table; returns whether the mutant was caught. */
async function hunt(name: string): Promise<boolean> {
  const count = Number(options.seeds)
  let steps = 0
  let verdict = `NOT CAUGHT in ${count} simulations`
  let isCaught = false
  await runWorker({ first: 1, step: 1, count, untilFailure: true, events: null, off: [], mutant: name }, (line) => {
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

const wanted = MUTANTS.filter(({ name }) => positionals.length === 0 || positionals.some((text) => name.includes(text)))
let caught = 0
const jobs = wanted.map(({ name }) => async () => {
  if (await hunt(name)) caught++
})
await inParallel(jobs, Number(options.jobs))
console.log(`sim-mutants: ${caught} of ${wanted.length} caught`)
process.exitCode = caught === wanted.length ? 0 : 1
