/** Random runs of a cluster: all servers always agree, and catch up in the end. */
import { expect, test } from "bun:test"
import { RandomRun, type Tally } from "./raft-random.ts"

const SEEDS = Number(process.env.OVL_RAFT_SEEDS ?? 60)
const FIRST = Number(process.env.OVL_RAFT_SEED ?? 1)
const EVENTS = 10_000

test(`${SEEDS} lives from seed ${FIRST} on`, () => {
  const sum: Tally = { leaders: 0, crashes: 0, snapshots: 0, conflicts: 0, changes: 0, reads: 0, committed: 0 }
  const failed: string[] = []
  for (let seed = FIRST; seed < FIRST + SEEDS; seed++) {
    try {
      const run = new RandomRun(seed).run(EVENTS)
      const wrong = run.calm()
      if (wrong !== undefined) failed.push(`OVL_RAFT_SEED=${seed} OVL_RAFT_SEEDS=1: ${wrong}`)
      for (const key of Object.keys(sum) as (keyof Tally)[]) sum[key] += run.tally[key]
    } catch (error) {
      failed.push(`OVL_RAFT_SEED=${seed} OVL_RAFT_SEEDS=1: ${error}`)
    }
  }
  expect(failed).toEqual([])
  // Runs without these events would prove nothing.
  if (SEEDS >= 20)
    for (const key of Object.keys(sum) as (keyof Tally)[]) expect([key, sum[key] > 0]).toEqual([key, true])
}, 60_000)
