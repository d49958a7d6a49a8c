import { expect, test } from "bun:test"
import { whileAnswering } from "./http.ts"

const options = { onSilent: () => new Error("silent"), limits: { tickMs: 1, quietTicks: 2, answerTicks: 3 } }
const never = new Promise<never>(() => {})

test("work may take any time while the daemon answers or refuses the tests", async () => {
  const work = Promise.withResolvers<string>()
  let tests = 0
  const answer = async () => {
    if (++tests === 10) work.resolve("done")
    if (tests % 2 === 0) throw new Error("refused")
  }
  expect(await whileAnswering(work.promise, { ...options, test: answer })).toBe("done")
})

test("a daemon that falls silent ends the wait, and the test is aborted", async () => {
  const signals: AbortSignal[] = []
  const answer = (signal: AbortSignal) => (signals.push(signal) < 3 ? Promise.resolve() : never)
  await expect(whileAnswering(never, { ...options, test: answer })).rejects.toThrow("silent")
  expect(signals.map(({ aborted }) => aborted)).toEqual([false, false, true])
})
