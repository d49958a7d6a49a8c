/**
 * Simulates whole clusters with faults: `make sim`, or one simulation again by its seed (docs/development/simulation.md).
 *
 *   bun scripts/sim.ts [--seeds N] [--first SEED] [--seconds N] [--jobs N]
 *   bun scripts/sim.ts --seed SEED [--events N] [--off FAULT,...] [--shrink] [--lines N]
 *
 * Exit status 1 if a simulation failed, or if none met one of the situations of test/sim/coverage.ts.
 */
import { parseArgs } from "node:util"
import { SituationCounts } from "./coverage.ts"
import { inParallel } from "../support/in-parallel.ts"
import { runWorker } from "./worker-process.ts"
import type { Failure, SimulationResult } from "./simulation.ts"
import { FAULTS } from "./plan.ts"
import type { WorkerTask } from "./worker.ts"

const SEEDS = 10_000
const JOBS = 2
const FAILURES_MAX = 5
const REPORT_MS = 10_000

const { values: options } = parseArgs({
  options: {
    seeds: { type: "string", default: String(SEEDS) },
    first: { type: "string", default: "1" },
    seconds: { type: "string", default: "0" },
    jobs: { type: "string", default: String(JOBS) },
    seed: { type: "string" },
    events: { type: "string" },
    off: { type: "string", default: "" },
    shrink: { type: "boolean", default: false },
    lines: { type: "string", default: "60" },
  },
})

const PLAIN: WorkerTask = { first: 1, step: 1, count: 1, untilFailure: false, events: null, off: [], mutant: null }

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

async function one(seed: number): Promise<boolean> {
  let off = options.off.split(",").filter((name) => name !== "")
  let events = options.events === undefined ? null : Number(options.events)
  let end = await simulateOnce({ first: seed, events, off })
  if (end.failure !== null && options.shrink) {
    ;({ end, off, events } = await shrink(end, off))
    console.log(`reduced to ${events} events, ${off.length} of ${FAULTS.length} faults switched off`)
  }
  if (end.failure === null) console.log(`seed ${seed}: ${end.steps} steps, passed`)
  else printFailure(end, end.failure, off, Number(options.lines))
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
  for (let low = 0, high = end.failure!.events; high - low > 1; ) {
    const middle = (low + high) >> 1
    if (await attempt(middle, off)) high = Math.min(middle, end.failure!.events)
    else low = middle
  }
  return { end, off, events: end.failure!.events }
}

async function many(): Promise<boolean> {
  const [first, seeds, seconds, jobs] = [options.first, options.seeds, options.seconds, options.jobs].map(Number) as [
    number,
    number,
    number,
    number,
  ]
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
    if (end.failure !== null) failures.push(end)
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
  for (const end of failures) printFailure(end, end.failure!, [], Number(options.lines))
  const missing = tally.neverMet()
  for (const situation of missing) console.log(`situation never met: ${situation}`)
  console.log(
    `sim: ${count} simulations from seed ${first} on, ${steps} steps in ${elapsed.toFixed(0)} s ` +
      `(${Math.round(steps / elapsed)} a second), ${failures.length} failed, ${missing.length} situations never met`,
  )
  return failures.length === 0 && missing.length === 0
}

const isWell = options.seed === undefined ? await many() : await one(Number(options.seed))
process.exitCode = isWell ? 0 : 1
