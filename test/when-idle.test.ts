import { expect, test } from "bun:test"
import { runWhenIdle } from "../scripts/when-idle.ts"

/** The number of tasks that run once no further one starts. */
async function runningWith(isIdle: boolean): Promise<number> {
  const { promise: end, resolve } = Promise.withResolvers<void>()
  let started = 0
  const task = () => {
    started++
    return end
  }
  const sample = () => new Promise<boolean>((answer) => setImmediate(answer, isIdle))
  const all = runWhenIdle(Array(9).fill(task), { least: 2, most: 5 }, sample)
  for (let turn = 0; turn < 20; turn++) await sample()
  const running = started
  resolve()
  await all
  expect(started).toBe(9)
  return running
}

test("beyond the least number, a task starts only while a processor is idle", async () => {
  expect([await runningWith(false), await runningWith(true)]).toEqual([2, 5])
})
