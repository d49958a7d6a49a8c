import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { parseRestartPolicy } from "../../model/workloads/workload-options.ts"
import { keepRunning } from "./supervise.ts"
import { nextTurn } from "../../../test/support/wait.ts"

/** A command that runs for `ranMs` each time and then ends with the next of these exit statuses. */
function command(policy: string, exits: readonly number[], ranMs = 0, restartCount = 0) {
  const clock = new ManualClock(0)
  const stop = new AbortController()
  const starts: number[] = []
  const pauses: number[] = []
  const run = async (count: number) => {
    starts.push(count)
    clock.advance(ranMs)
    return { exitCode: exits[Math.min(starts.length, exits.length) - 1]! }
  }
  const onPause = (_: unknown, next: { delayMs: number }) => void pauses.push(next.delayMs)
  const parsed = parseRestartPolicy(policy)
  const ended = keepRunning({ policy: parsed, restartCount, clock, run, onPause, stop: stop.signal })
  /** Lets the command run up to its next pause, then ends that pause. */
  const passPauses = async (count: number) => {
    for (let i = 0; i < count; i++) {
      await nextTurn()
      clock.advance(pauses.at(-1) ?? 0)
    }
    await nextTurn()
  }
  return { clock, stop, starts, pauses, ended, passPauses }
}

test("on-failure: until it succeeds", async () => {
  const { ended, starts, pauses, passPauses, clock } = command("on-failure", [1, 7, 0])
  await passPauses(3)
  expect(await ended).toEqual({ exitCode: 0 })
  expect([starts, pauses, clock.timers]).toEqual([[0, 1, 2], [100, 200], 0])
})

test("on-failure:2: restarts of an earlier supervisor count", async () => {
  const { ended, starts, passPauses } = command("on-failure:2", [5], 0, 1)
  await passPauses(2)
  expect(await ended).toEqual({ exitCode: 5 })
  expect(starts).toEqual([1, 2])
})

test("a command that runs for ten seconds restarts after 100 ms each time", async () => {
  const { pauses, passPauses, stop, ended } = command("always", [0], 10_000)
  await passPauses(4)
  stop.abort()
  await ended
  expect(pauses).toEqual([100, 100, 100, 100, 100])
})

test("no start before the pause is over; a stop ends it at once", async () => {
  const { clock, starts, stop, ended } = command("always", [3])
  await nextTurn()
  clock.advance(99)
  await nextTurn()
  expect(starts).toEqual([0])
  stop.abort()
  expect(await ended).toEqual({ exitCode: 3 })
  expect([starts, clock.timers]).toEqual([[0], 0])
})
