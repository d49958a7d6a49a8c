/**
 * Simulates whole clusters with faults: `make sim`, or one simulation again by its seed (docs/development/simulation.md).
 *
 * Exit status 1 if a simulation failed, or if none met one of the situations of test/sim/coverage.ts.
 */
import { SituationCounts } from "./coverage.ts"
import { inParallel } from "../support/in-parallel.ts"
import { PLAIN, runWorker } from "./worker-process.ts"
import type { Failure, SimulationResult } from "./simulation.ts"
import { simulateHistories } from "./histories.ts"
import { FAULTS } from "./plan.ts"
import { simulateReverts } from "./reverted-disks.ts"
import type { WorkerTask } from "./worker.ts"
import { count, flag, runHarness, someOf, type Values } from "../support/harness.ts"

const FAILURES_MAX = 5
const REPORT_MS = 10_000
/** A run has one simulation of histories for so many of Raft. */
const SEEDS_PER_HISTORY = 10
const HISTORIES_MAX = 1_000
const SEEDS_PER_REVERT_RUN = 10

const OPTIONS = {
  seeds: count("number of simulations", 10_000, 1),
  first: count("seed of the first one", 1),
  seconds: count("stop after this time; 0 for no limit", 0),
  jobs: count("processes at a time", 2, 1),
  lines: count("lines of the trace of a failure", 60),
  seed: count("only the simulation of this seed", null),
  events: count("with --seed: end the faults after so many events", null),
  off: someOf(FAULTS, "with --seed: switch off these faults"),
  histories: flag("with --seed: the simulation of recoveries and missing disks"),
  shrink: flag("with --seed: reduce a failure to the faults and events that it needs"),
}

type Settings = Values<typeof OPTIONS>

/** The command that repeats a simulation. */
function command({ seed, failure }: SimulationResult, off: readonly string[]): string {
  const events = failure === null ? "" : ` --events ${failure.events}`
  return `bun scripts/sim.ts --seed ${seed}${events}${off.length > 0 ? ` --off ${off.join(",")}` : ""}`
}

function printFailure(end: SimulationResult, failure: Failure, off: readonly string[], lines: number): void {
  console.log(`\nseed ${end.seed} failed after ${end.steps} steps: ${failure.text}`)
  console.log(`repeat: ${command(end, off)}`)
  console.log(failure.trace.slice(-lines).join("\n"))
}

async function simulateOnce(work: Partial<WorkerTask>): Promise<SimulationResult> {
  let found: SimulationResult | undefined
  await runWorker({ ...PLAIN, ...work }, (line) => {
    if ("stale" in line) throw new Error(line.stale)
    found = line.result
    return true
  })
  return found!
}

/** Runs the simulations of reverted disks for `count` seeds. */
async function revertDisks(first: number, count: number): Promise<boolean> {
  let simulations = 0
  let reverts = 0
  let failed = 0
  while (simulations < count && failed < FAILURES_MAX) {
    const seed = first + simulations++
    const result = await simulateReverts(seed)
    reverts += result.reverts
    if (result.failure === null) continue
    failed++
    console.log(`failed: bun scripts/sim.ts --seed ${seed}: I22: ${result.failure}`)
  }
  console.log(`reverted disks: ${simulations} simulations, ${reverts} reverts, ${failed} failed`)
  return failed === 0
}

async function all(options: Settings): Promise<boolean> {
  const { seed, first, seeds } = options
  const hasPassed = await run(options)
  return (await revertDisks(seed ?? first, seed === null ? Math.ceil(seeds / SEEDS_PER_REVERT_RUN) : 1)) && hasPassed
}

async function one(seed: number, options: Settings): Promise<boolean> {
  let off: string[] = options.off ?? []
  let { events } = options
  let end = await simulateOnce({ first: seed, events, off })
  if (end.failure !== null && options.shrink) {
    ;({ end, off, events } = await shrink(end, off))
    console.log(`reduced to ${events} events, ${off.length} of ${FAULTS.length} faults switched off`)
  }
  if (end.failure === null) console.log(`seed ${seed}: ${end.steps} steps, passed`)
  else printFailure(end, end.failure, off, options.lines)
  return end.failure === null
}

/** Switches off faults, then shortens the phase with faults, as long as the same invariant fails. */
async function shrink(
  first: SimulationResult,
  initiallyOff: readonly string[],
): Promise<{ end: SimulationResult; off: string[]; events: number }> {
  const { invariant } = first.failure!
  let end = first
  let off = [...initiallyOff]
  const attempt = async (events: number, disabled: string[]): Promise<boolean> => {
    const rerun = await simulateOnce({ first: first.seed, events, off: disabled })
    if (rerun.failure?.invariant !== invariant) return false
    end = rerun
    off = disabled
    return true
  }
  const { events } = first.failure!
  for (const fault of FAULTS) if (!off.includes(fault)) await attempt(events, [...off, fault])
  for (let low = 0, high = end.failure!.events; high - low > 1;) {
    const middle = (low + high) >> 1
    if (await attempt(middle, off)) high = Math.min(middle, end.failure!.events)
    else low = middle
  }
  return { end, off, events: end.failure!.events }
}

async function many({ first, seeds, seconds, jobs, lines }: Settings): Promise<boolean> {
  const startedAt = performance.now()
  const tally = new SituationCounts()
  const failures: SimulationResult[] = []
  let count = 0
  let steps = 0
  let reported = startedAt
  const record = (end: SimulationResult): boolean => {
    count++
    steps += end.steps
    tally.merge(end.situations)
    if (end.failure !== null) {
      failures.push(end)
      console.log(`failed: ${command(end, [])}`)
    }
    const now = performance.now()
    if (now - reported > REPORT_MS) {
      reported = now
      console.log(`${count} simulations, ${steps} steps, ${failures.length} failed`)
    }
    return failures.length < FAILURES_MAX && (seconds === 0 || now - startedAt < seconds * 1_000)
  }
  const workers = Array.from({ length: jobs }, (_, job) => async () => {
    const count = Math.ceil((seeds - job) / jobs)
    await runWorker(
      { ...PLAIN, first: first + job, step: jobs, count },
      (line) => "result" in line && record(line.result),
    )
  })
  await inParallel(workers, jobs)
  const elapsed = (performance.now() - startedAt) / 1_000
  for (const [situation, count] of tally.entries()) console.log(`${String(count).padStart(12)}  ${situation}`)
  for (const end of failures) printFailure(end, end.failure!, [], lines)
  const missing = tally.neverMet()
  for (const situation of missing) console.log(`situation never met: ${situation}`)
  console.log(
    `sim: ${count} simulations from seed ${first} on, ${steps} steps in ${elapsed.toFixed(0)} s ` +
      `(${Math.round(steps / elapsed)} a second), ${failures.length} failed, ${missing.length} situations never met`,
  )
  return failures.length === 0 && missing.length === 0
}

async function histories(first: number, count: number): Promise<boolean> {
  let failed = 0
  for (let seed = first; seed < first + count && failed < FAILURES_MAX; seed++) {
    const { failure, trace } = await simulateHistories(seed)
    if (failure === null) continue
    failed++
    console.log(`${trace.join("\n")}\n${failure}\nrepeat: bun scripts/sim.ts --histories --seed ${seed}`)
  }
  console.log(`histories: ${count} simulations from seed ${first} on, ${failed} failed`)
  return failed === 0
}

async function run(options: Settings): Promise<boolean> {
  const { seed, first, seeds } = options
  if (seed !== null) return options.histories ? histories(seed, 1) : one(seed, options)
  const hasPassed = await histories(first, Math.min(Math.ceil(seeds / SEEDS_PER_HISTORY), HISTORIES_MAX))
  return (await many(options)) && hasPassed
}

await runHarness({
  name: "sim",
  options: OPTIONS,
  run: all,
})
