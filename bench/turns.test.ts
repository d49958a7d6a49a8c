import { expect, test } from "bun:test"
import { inTurn } from "./turns.ts"

test("the sides alternate, each figure keeps its side's place, and the warm-up is dropped", async () => {
  let calls = 0
  const first = () => ++calls
  const second = async () => -++calls
  expect(await inTurn({ rounds: 2, warmUp: 1 }, first, second)).toEqual([
    [4, -3],
    [5, -6],
  ])
})
