/** Durations as users write them in options and labels. */

export const UNIT_MS: Record<string, number> = {
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
  w: 604_800_000,
}

/**
 * Parses a duration such as `24h`, `1h30m`, `1.5h` or `500ms` into milliseconds, and returns null for other texts. The
 * syntax is that of Go's durations, plus days and weeks.
 */
export function durationMs(text: string): number | null {
  const ms = sumDurationParts(text, UNIT_MS)
  return ms === null ? null : Math.round(ms)
}

/** Adds up the numbers with units of a duration. Returns null unless the text has only such parts, with known units. */
export function sumDurationParts(text: string, unitMs: Readonly<Record<string, number>>): number | null {
  let total = 0
  let length = 0
  for (const [part, count, unit] of text.matchAll(/(\d+\.?\d*|\.\d+)([^\d.]+)/gy)) {
    if (!Object.hasOwn(unitMs, unit!)) return null
    total += Number(count) * unitMs[unit!]!
    length += part.length
  }
  return length > 0 && length === text.length ? total : null
}

/**
 * Formats a duration in the largest unit that gives a whole number, such as `24h` for 86400000. Days are used only
 * above 72 hours.
 */
export function durationText(ms: number): string {
  for (const unit of ["h", "m", "s"]) {
    const count = ms / UNIT_MS[unit]!
    if (Number.isInteger(count) && count > 0)
      return count > 72 && count % 24 === 0 && unit === "h" ? `${count / 24}d` : `${count}${unit}`
  }
  return `${ms}ms`
}
