/**
 * A few hundred simulations; `make sim` runs thousands. The simulation itself is tested too: it catches the mutants that are
 * found fastest, and reports an outdated patch.
 */
import { expect, test } from "bun:test"
import { EventQueue } from "./event-queue.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { SituationCounts } from "./coverage.ts"
import { PLAIN, runWorker } from "./worker-process.ts"
import type { SimulationResult } from "./simulation.ts"
import { MUTANTS } from "./mutants.ts"
import { patchedTexts, StalePatch } from "./patches.ts"
import { tuningPatches } from "./tuning.ts"
import type { WorkerOutput, WorkerTask } from "./worker.ts"

/** So many meet every situation. */
const SIMULATIONS = 300

function endOf(line: WorkerOutput): SimulationResult {
  if ("stale" in line) throw new Error(line.stale)
  return line.result
}

async function simulate(work: Partial<WorkerTask>): Promise<SimulationResult[]> {
  const ends: SimulationResult[] = []
  await runWorker({ ...PLAIN, ...work }, (line) => ends.push(endOf(line)) > 0)
  return ends
}

test(`${SIMULATIONS} simulations keep all invariants`, async () => {
  const failed: string[] = []
  const tally = new SituationCounts()
  let count = 0
  const record = ({ seed, failure, situations }: SimulationResult): boolean => {
    count++
    tally.merge(situations)
    if (failure !== null) failed.push(`bun scripts/sim.ts --seed ${seed}: ${failure.text}`)
    return true
  }
  await runWorker({ ...PLAIN, count: SIMULATIONS }, (line) => record(endOf(line)))
  expect([count, failed]).toEqual([SIMULATIONS, []])
  expect(tally.neverMet()).toEqual([])
}, 600_000)

test("one seed gives one simulation", async () => {
  const [first] = await simulate({ first: 7, events: 1_500 })
  const [again] = await simulate({ first: 7, events: 1_500 })
  expect(again).toEqual(first!)
})

test("the seed and the number of events that a failure prints repeat it", async () => {
  const mutant = "a shorter log with the same last term wins"
  const { seed, failure } = (await simulate({ count: 100, untilFailure: true, mutant })).at(-1)!
  const [again] = await simulate({ first: seed, events: failure!.events, mutant })
  expect(again!.failure?.trace).toEqual(failure!.trace)
})

test.each([
  ["the vote is not stored", "I11"],
  ["a follower acknowledges before its disk", "I12"],
  ["the leader counts itself before its disk", "I13"],
  ["rows are written without the applied index: applied twice after a crash", "I14"],
  ["a record of the write-ahead file is not flushed", "I21"],
])("caught: %s", async (mutant, invariant) => {
  const ends = await simulate({ count: 40, untilFailure: true, mutant })
  expect(ends.at(-1)?.failure?.invariant).toBe(invariant)
})

test("every mutant matches the source, and a patch that does not is reported", () => {
  for (const { patches } of MUTANTS) patchedTexts([...tuningPatches(), ...patches])
  const patch = { file: "raft/raft.ts", find: "no such text", replace: "" }
  expect(() => patchedTexts([patch])).toThrow(StalePatch)
})

test("events run by time, and in scheduling order at the same time", () => {
  const agenda = new EventQueue()
  const chance = new SeededRandom(1)
  const seen: string[] = []
  const planned = Array.from({ length: 200 }, (_, i) => ({ at: chance.below(20), i }))
  for (const { at, i } of planned) agenda.schedule(at, () => seen.push(`${at} ${i}`))
  while (agenda.runNext());
  expect(seen).toEqual(planned.sort((a, b) => a.at - b.at || a.i - b.i).map(({ at, i }) => `${at} ${i}`))
})
