/** The text of a row. The ratio is computed from the figures as they are printed, so that a reader gets the same. */
import type { Row, Unit } from "./benchmark.ts"

export const HEADINGS = ["what", "ovl", "reference", "ovl / reference"]
const SIGNIFICANT_DIGITS = 3

/** `12,000`. */
export function grouped(value: number): string {
  return value.toLocaleString("en-US", { maximumFractionDigits: 20 })
}

/** One cell for each of HEADINGS. Throws if a figure is negative or not a finite number. */
export function cellsOf({ what, unit, ovl, reference }: Row): string[] {
  const rounded = (value: number) => {
    if (!Number.isFinite(value) || value < 0) throw new Error(`${what}: invalid figure ${value}`)
    return unit === "count" ? value : Number(value.toPrecision(SIGNIFICANT_DIGITS))
  }
  const ours = rounded(ovl)
  if (reference === undefined) return [what, withUnit(ours, unit), "-", "-"]
  const theirs = rounded(reference.value)
  const ratio = reference.isContext ? "-" : ratioText(ours, theirs, unit)
  return [what, withUnit(ours, unit), `${withUnit(theirs, unit)}: ${reference.name}`, ratio]
}

function withUnit(value: number, unit: Unit): string {
  if (unit === "count") return grouped(value)
  return unit === "/s" ? `${grouped(value)}/s` : `${grouped(value)} ${unit}`
}

/** A share of lost packets is a ratio already. */
function ratioText(ours: number, theirs: number, unit: Unit): string {
  if (ours === 0 || theirs === 0 || unit === "%") return "-"
  const ratio = ours / theirs
  const digits = ratio > 0 && ratio < 0.1 ? ratio.toPrecision(2) : ratio.toFixed(2)
  return `${digits} (${unit.endsWith("/s") ? "higher" : "lower"} is better)`
}
