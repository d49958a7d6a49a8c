import { expect, test } from "bun:test"
import type { Benchmark } from "./benchmark.ts"
import { compare } from "./compare.ts"

test("the builds run in turn, and the released build's median is the reference", async () => {
  const values = [10, 5, 12, 8, 9, 3]
  const isReleased: boolean[] = []
  const run: Benchmark["run"] = async () => {
    isReleased.push(process.env.OVL_TEST_COMMAND === "/released")
    return [{ what: "time", unit: "ms", ovl: values.shift()!, reference: { name: "other", value: 1 } }]
  }
  const context = { say: () => {}, profile: false, long: false }
  const rows = await compare({ name: "test", summary: "", run }, context, { version: "1.2.3", path: "/released" })
  expect(isReleased).toEqual([true, false, true, false, true, false])
  expect(rows).toEqual([{ what: "time", unit: "ms", ovl: 5, reference: { name: "ovl 1.2.3", value: 10 } }])
})
