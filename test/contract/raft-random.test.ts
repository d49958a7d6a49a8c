/** Random runs of a cluster: all servers always agree, and catch up in the end. */
import { expect, test } from "bun:test"
import { RandomRun, type Tally } from "./raft-random.ts"
import { SEED } from "../support/seed.ts"

const RUNS = 60
const FIRST = (SEED - 1) * RUNS + 1
const EVENTS = 10_000

test(`${RUNS} runs end in agreement`, () => {
  const sum: Tally = { leaders: 0, crashes: 0, snapshots: 0, conflicts: 0, changes: 0, reads: 0, committed: 0 }
  const failed: string[] = []
  for (let seed = FIRST; seed < FIRST + RUNS; seed++) {
    try {
      const run = new RandomRun(seed).run(EVENTS)
      const wrong = run.calm()
      if (wrong !== undefined) failed.push(`run ${seed}: ${wrong}`)
      for (const key of Object.keys(sum) as (keyof Tally)[]) sum[key] += run.tally[key]
    } catch (error) {
      failed.push(`run ${seed}: ${error}`)
    }
  }
  expect(failed).toEqual([])
  // Runs without these events would prove nothing.
  for (const key of Object.keys(sum) as (keyof Tally)[]) expect([key, sum[key] > 0]).toEqual([key, true])
})
