import { expect, test } from "bun:test"
import type { Benchmark, Row } from "./benchmark.ts"
import { compare } from "./compare.ts"
import { comparisonCells } from "./report.ts"

test("the builds run in turn, and each figure comes from its round with the lowest gain", async () => {
  const values = [10, 5, 12, 8, 9, 3]
  const isReleased: boolean[] = []
  const run: Benchmark["run"] = async () => {
    isReleased.push(process.env.OVL_TEST_COMMAND === "/released")
    const value = values.shift()!
    const tracked = [
      { what: "time", value, unit: "ms", better: "lower" },
      { what: "rate", value: value * 1_000, unit: "/s", better: "higher" },
    ]
    return [{ tracked } as Row]
  }
  const context = { say: () => {}, profile: false, long: false, trackedOnly: true }
  const cells = comparisonCells(await compare({ name: "test", summary: "", run }, context, "/released"))
  expect(isReleased).toEqual([true, false, true, false, true, false])
  expect(cells.slice(1)).toEqual([
    ["time", "12 ms", "8 ms", "1.50 x"],
    ["rate", "9,000/s", "3,000/s", "0.33 x"],
  ])
})
