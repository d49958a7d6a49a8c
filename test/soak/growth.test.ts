import { expect, test } from "bun:test"
import { chart, type Series, verdictOf } from "./growth.ts"

test.each<[string, Series["kind"], (sample: number) => number, ReturnType<typeof verdictOf>]>([
  ["a descriptor lost every quarter of the run", "count", (at) => 30 + Math.floor(at / 30), "GROWS"],
  ["connections that are open at some late samples", "count", (at) => (at > 80 && at % 2 ? 35 : 30), "steady"],
  ["a cache that fills at the start", "size", (at) => 50 + Math.min(at, 35), "steady"],
  ["garbage that is collected", "size", (at) => 50 + (at % 13) * 4, "steady"],
  ["a leak below that garbage", "size", (at) => 50 + (at % 13) * 4 + at / 5, "GROWS"],
  ["a log that begins to repeat a warning", "rate", (at) => (at < 70 ? 200 : 900), "GROWS"],
])("%s", (name, kind, value, verdict) => {
  const values = Array.from({ length: 120 }, (_, at) => value(at))
  expect(verdictOf({ machine: "s1", name, kind, values })).toBe(verdict)
})

test("a chart starts at zero", () => {
  expect(chart([0, 30, 70])).toBe("▁▄█")
  expect(chart([0, 0])).toBe("▁▁")
})
