import { expect, test } from "bun:test"
import { sortInSlices } from "./slices.ts"

test("a long list is sorted in several turns of the event loop", async () => {
  const count = 5_003
  const items = Array.from({ length: count }, (_, n) => (n * 1_237) % count)
  let hasYielded = false
  setImmediate(() => {
    hasYielded = true
  })
  expect(await sortInSlices(items, (a, b) => a - b)).toEqual(Array.from({ length: count }, (_, n) => n))
  expect(hasYielded).toBe(true)
})
