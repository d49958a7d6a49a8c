import { expect, test } from "bun:test"
import type { Unit } from "./benchmark.ts"
import { cellsOf } from "./figures.ts"
import { faultRow, pairedRow, slowestRow } from "./rows.ts"

const beside = (unit: Unit, ovl: number, value: number) =>
  cellsOf({ what: "row", unit, ovl, reference: { name: "other", value } }).slice(1)

test.each<[Unit, number, number, string[]]>([
  ["Gbit/s", 14.62, 14.49, ["14.6 Gbit/s", "14.5 Gbit/s: other", "1.01 (higher is better)"]],
  ["/s", 15_479, 6_377, ["15,500/s", "6,380/s: other", "2.43 (higher is better)"]],
  ["s", 0.35349, 0.28, ["0.353 s", "0.28 s: other", "1.26 (lower is better)"]],
  ["ms", 12, 1_020, ["12 ms", "1,020 ms: other", "0.012 (lower is better)"]],
  ["%", 0.000_123_4, 0, ["0.000123 %", "0 %: other", "-"]],
  ["count", 0, 12_345, ["0", "12,345: other", "-"]],
  ["%", 8, 20, ["8 %", "20 %: other", "-"]],
])("%s: %d beside %d", (unit, ovl, reference, cells) => {
  expect(beside(unit, ovl, reference)).toEqual(cells)
})

test("a reference that is only context has no ratio", () => {
  const reference = { name: "no fault", value: 0.09, isContext: true }
  expect(cellsOf({ what: "delay", unit: "ms", ovl: 20, reference })).toEqual([
    "delay",
    "20 ms",
    "0.09 ms: no fault",
    "-",
  ])
})

test("the ratio is that of the printed figures, not of the measured ones", () => {
  expect(beside("ms", 1.0049, 0.9996)).toEqual(["1 ms", "1 ms: other", "1.00 (lower is better)"])
})

test.each([Number.NaN, Number.POSITIVE_INFINITY, -1])("%d is not printed as a figure", (value) => {
  expect(() => beside("ms", value, 1)).toThrow("row: invalid figure")
  expect(() => beside("count", 1, value)).toThrow("row: invalid figure")
})

test("a title states the statistic and the size of the sample", () => {
  const paired = pairedRow("time", "ms", "other", [
    [1, 40],
    [2, 10],
    [9, 20],
  ])
  expect([paired, slowestRow("time", "s", [1, 7, 2, 3]), faultRow("lost", 2, 1_000)].map(cellsOf)).toEqual([
    ["time, median of 3", "2 ms", "20 ms: other", "0.10 (lower is better)"],
    ["time, slowest of 4", "7 s", "-", "-"],
    ["lost, of 1,000", "2", "-", "-"],
  ])
})
