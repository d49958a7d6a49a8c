/** Decides whether a measured figure grows, and draws it. Pure. */
import { table } from "../../src/cli/render/text.ts"
import { median, quantile } from "../support/statistics.ts"

export interface Series {
  machine: string
  name: string
  kind: "count" | "size" | "rate"
  /** Samples at equal intervals, at least three. */
  values: number[]
}

/** By how much the last third of a run may exceed the middle one. The first third is the warm-up. */
const TOLERANCE: Record<Series["kind"], number> = { count: 0, size: 0.05, rate: 0.5 }
const BARS = "▁▂▃▄▅▆▇█"
const CHART_COLUMNS = 40

/** The lower quartile of each third: a leak raises it, while garbage and short-lived objects only raise the peaks. */
function levels({ values }: Series): number[] {
  return split(values, 3).map((third) => quantile(third, 0.25))
}

export function verdictOf(series: Series): "steady" | "GROWS" {
  const [, middle, last] = levels(series)
  return last! > middle! * (1 + TOLERANCE[series.kind]) ? "GROWS" : "steady"
}

/** Bars from zero to the highest value. */
export function chart(values: readonly number[]): string {
  const columns = split(values, Math.min(CHART_COLUMNS, values.length)).map(median)
  const top = Math.max(...columns) || 1
  return columns.map((value) => BARS[Math.round((value / top) * (BARS.length - 1))]).join("")
}

export function growthTable(all: readonly Series[]): string {
  const third = (at: number) => (series: Series) => levels(series)[at]!.toFixed(0)
  return table<Series>(
    {
      MACHINE: ({ machine }) => machine,
      FIGURE: ({ name }) => name,
      "OVER TIME": ({ values }) => chart(values),
      FIRST: third(0),
      MIDDLE: third(1),
      LAST: third(2),
      VERDICT: verdictOf,
    },
    all,
  )
}

function split(values: readonly number[], parts: number): number[][] {
  const border = (part: number) => Math.round((values.length * part) / parts)
  return Array.from({ length: parts }, (_, part) => values.slice(border(part), border(part + 1)))
}
