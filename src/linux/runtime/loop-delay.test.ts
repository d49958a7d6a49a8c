import { expect, test } from "bun:test"
import { DelayHistory, loopDelay } from "./loop-delay.ts"
import { systemClock } from "./system-clock.ts"
import { blockThread } from "../../../test/support/wait.ts"

test("the longest delay is kept for a minute", () => {
  const history = new DelayHistory()
  history.record(9_960, 9_990)
  history.record(20_000, 20_004)
  expect([69_999, 70_000, 90_000].map((now) => history.longestMs(now))).toEqual([30, 4, 0])
})

test("a stall that several observers report counts once", () => {
  const history = new DelayHistory()
  history.record(0, 10)
  history.record(100, 130)
  history.record(105, 131)
  expect(history.stalls).toBe(1)
  history.record(131, 150)
  expect(history.stalls).toBe(2)
})

test("a timer's callback that blocks is a stall", async () => {
  loopDelay.start()
  await new Promise((resolve) => systemClock.after(0, () => resolve(blockThread(12))))
  await new Promise(setImmediate)
  const stalls = loopDelay.measures().find(({ name }) => name === "ovl_event_loop_stalls_total")
  loopDelay.close()
  expect(stalls?.values[0]?.[1]).toBeGreaterThan(0)
})
