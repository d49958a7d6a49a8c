/** The functions that prove an absence fail when the thing happens. */
import { expect, test } from "bun:test"
import { nextTurn, staysPending, staysTrue, WAIT_TIMEOUT_MS } from "./wait.ts"

test("staysTrue fails if the condition ends within the span", async () => {
  let checks = 0
  await expect(staysTrue(() => ++checks < 2, WAIT_TIMEOUT_MS, "it lasts")).rejects.toThrow(
    "did not stay true: it lasts",
  )
})

test("staysTrue returns only after the span", async () => {
  const start = performance.now()
  await staysTrue(() => true, 20)
  expect(performance.now() - start).toBeGreaterThanOrEqual(20)
})

test("staysPending fails if the promise settles within the span", async () => {
  await expect(staysPending(nextTurn(), WAIT_TIMEOUT_MS)).rejects.toThrow("the promise is pending")
})
