import { expect, test } from "bun:test"
import { BATCH_ITEMS_MAX, CallBatcher } from "./call-batcher.ts"

/** Adds the calls in one turn. The item `bad` fails its own call, `down` the whole batch. */
async function together(...calls: string[][]) {
  const batches: string[] = []
  const batcher = new CallBatcher({
    defer: (run) => queueMicrotask(run),
    call: (items: string[]) => {
      batches.push(items.join(""))
      for (const item of items) if (item === "bad" || item === "down") throw new Error(item)
      return "done"
    },
    isIndividual: (error) => (error as Error).message === "bad",
  })
  const results = await Promise.all(calls.map((items) => batcher.add(items).catch(({ message }: Error) => message)))
  return { batches, results }
}

test("calls of one turn are one batch", async () => {
  expect(await together(["a", "b"], ["c"])).toEqual({ batches: ["abc"], results: ["done", "done"] })
})

test("a refused call does not fail the others", async () => {
  expect(await together(["a"], ["bad"], ["c"])).toEqual({
    batches: ["abadc", "a", "bad", "c"],
    results: ["done", "bad", "done"],
  })
})

test("a batch of unknown outcome is not repeated", async () => {
  expect(await together(["a"], ["down"])).toEqual({ batches: ["adown"], results: ["down", "down"] })
})

test("batches are bounded, and no call is split", async () => {
  const sizes = [BATCH_ITEMS_MAX - 1, 1, 1, BATCH_ITEMS_MAX + 1, 1]
  const { batches } = await together(...sizes.map((size) => Array<string>(size).fill("x")))
  expect(batches.map(({ length }) => length)).toEqual([BATCH_ITEMS_MAX, 1, BATCH_ITEMS_MAX + 1, 1])
})
