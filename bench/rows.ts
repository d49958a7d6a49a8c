/** Rows of a sample, whose titles end with its statistic and its size. */
import type { Row, Unit } from "./benchmark.ts"
import { grouped } from "./figures.ts"
import { median } from "../test/support/statistics.ts"

/** One round: the value of ovl and that of the reference. */
export type Pair = readonly [ovl: number, reference: number]

export function medianRow(what: string, unit: Unit, values: readonly number[]): Row {
  return { what: `${what}, median of ${grouped(values.length)}`, unit, ovl: median(values) }
}

export function slowestRow(what: string, unit: "ms" | "s", values: readonly number[]): Row {
  return { what: `${what}, slowest of ${grouped(values.length)}`, unit, ovl: Math.max(...values) }
}

/** The median of each side; `name` is that of the reference. */
export function pairedRow(what: string, unit: Unit, name: string, pairs: readonly Pair[]): Row {
  const ours = pairs.map(([ovl]) => ovl)
  const theirs = pairs.map(([, reference]) => reference)
  return { ...medianRow(what, unit, ours), reference: { name, value: median(theirs) } }
}

/** `faults` of `tries` went wrong. */
export function faultRow(what: string, faults: number, tries: number): Row {
  return { what: `${what}, of ${grouped(tries)}`, unit: "count", ovl: faults }
}

/** Its title must be clear without any other row. */
export function headline(row: Row, where: Row["headline"] = "page"): Row {
  return { ...row, headline: where }
}
