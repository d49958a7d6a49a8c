import { expect, test } from "bun:test"
import { SLICE_MS, sortInSlices, takeSliceOf } from "./slices.ts"
import { blockThread } from "../../../test/support/wait.ts"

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

test("shares are served in rotation, and the event loop turns after work that has used up a slice", async () => {
  const order: string[] = []
  const work = async (share: string) => {
    await takeSliceOf(share)
    // A caller's work counts towards the time slice even if the caller first awaits further promises.
    for (let n = 0; n < 10; n++) await null
    blockThread(SLICE_MS + 1)
    order.push(share)
    setImmediate(() => order.push("turn"))
  }
  await Promise.all(["acme", "acme", "acme", "blue"].map(work))
  expect(order.join(" ")).toBe("acme turn blue turn acme turn acme")
})
