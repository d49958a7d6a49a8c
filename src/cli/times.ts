/** Parses and formats times as users write and read them. */
import { durationMs } from "../base/duration.ts"

const DATE_AND_TIME =
  /^(?:(?<date>\d{4}-\d\d-\d\d)(?:[T ]|$))?(?:(?<hour>\d\d?)(?<rest>:\d\d(?::\d\d(?:\.\d+)?)?) ?(?<zone>Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)?)?$/
/** A unit of a duration as a word. Its first letter is the unit of `durationMs`. */
const UNIT_WORD = / ?(sec|second|min|minute|hour|day|week)s?\b ?/g

/**
 * Parses a time into milliseconds since the epoch. Accepts RFC 3339, a local `2026-03-01 12:00`, a local date (its
 * midnight), `12:00` (today), `yesterday 12:00`, and `10m`, `10m ago` or `10 minutes ago`. Returns null for any other
 * text, and for a day that the month does not have.
 */
export function parseTime(text: string, nowMs: number): number | null {
  const agoMs = durationMs(text.replace(/ ago$/, "").replace(UNIT_WORD, (_, word: string) => word.charAt(0)))
  if (agoMs !== null) return Math.max(0, nowMs - agoMs)
  const groups = DATE_AND_TIME.exec(withDate(text.toUpperCase(), nowMs))?.groups
  if (!groups || text === "") return null
  const { date = localTime(nowMs).slice(0, 10), hour = "0", rest = ":00", zone = "" } = groups
  // Check that the day exists, because `Date.parse` turns 30 February into a day of March.
  if (new Date(`${date}T00:00Z`).toJSON()?.slice(0, 10) !== date) return null
  const offset = zone
    .replace(/UTC|GMT/, "Z")
    .replace(/(\d\d):?(\d\d)?/, (_, hours, minutes = "00") => `${hours}:${minutes}`)
  const ms = Date.parse(`${date}T${hour.padStart(2, "0")}${rest}${offset}`)
  return Number.isNaN(ms) ? null : ms
}

/** Replaces `TODAY` or `YESTERDAY` before a time by the local date. */
function withDate(text: string, nowMs: number): string {
  return text.replace(/^(TODAY|YESTERDAY)(?= \d)/, (word) => {
    const day = new Date(nowMs)
    if (word === "YESTERDAY") day.setDate(day.getDate() - 1)
    return localTime(day.getTime()).slice(0, 10)
  })
}

/** Formats a time as `2026-03-01 12:00:00` in the local time zone, a form that `parseTime` reads. */
export function localTime(time: string | number): string {
  const date = new Date(time)
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000)
  return shifted.toISOString().slice(0, 19).replace("T", " ")
}
