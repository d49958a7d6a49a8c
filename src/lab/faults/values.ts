/** Delays, losses and rates as options and lab files give them. The parsers throw `lab_fault_invalid` (usage). Pure. */
import { durationMs, UNIT_MS } from "../../base/duration.ts"
import { OvlError } from "../../base/errors.ts"

export const FAULT_DURATION_MIN_MS = 100
export const FAULT_DURATION_MAX_MS = 7 * 86_400_000

interface Quantity {
  name: string
  /** The factor of each unit, by the unit's name in lower case. */
  units: ReadonlyMap<string, number>
  form: string
  /** The smallest and the largest allowed value, written as a user would write them. 0 is always allowed. */
  range: [min: string, max: string]
}

const TIME_UNITS = new Map(Object.entries({ us: 0.001, µs: 0.001, usec: 0.001, ms: 1, msec: 1, s: 1_000, sec: 1_000 }))
const RATE_UNITS = new Map(Object.entries({ gbit: 1e9, mbit: 1e6, kbit: 1e3, bit: 1 }))
const TIME = { units: TIME_UNITS, form: "must be a time such as 20ms, 0.5s or 500us" }

const QUANTITIES = {
  delay: { ...TIME, name: "a delay", range: ["1us", "60s"] },
  // netem cuts a jitter off at 2^31 ns (netem_change in net/sched/sch_netem.c).
  jitter: { ...TIME, name: "a jitter", range: ["1us", "2s"] },
  loss: {
    name: "a loss",
    units: new Map([["%", 1]]),
    form: "must be a percentage such as 1% or 0.1%",
    range: ["0.001%", "100%"],
  },
  rate: {
    name: "a rate",
    units: RATE_UNITS,
    form: "must be a rate such as 512kbit, 10mbit or 1gbit",
    range: ["64kbit", "30gbit"],
  },
} satisfies Record<string, Quantity>
export type ValueName = keyof typeof QUANTITIES

/** Parses a value into milliseconds, percent or bits per second. `origin` is the prefix of an error message. */
export function parseValue(kind: ValueName, text: string, origin = ""): number {
  const { name, units, form, range } = QUANTITIES[kind]
  const value = scaled(text, units)
  if (Number.isNaN(value)) throw invalidFault(`${origin}${text}: ${form}`)
  if (value === 0 || (value >= scaled(range[0]!, units) && value <= scaled(range[1]!, units))) return value
  throw invalidFault(`${origin}${text}: ${name} must be from ${range.join(" to ")}`)
}

/**
 * Returns the number in the text times the factor of its unit, or NaN if the text is not a number with a known unit.
 */
function scaled(text: string, units: Quantity["units"]): number {
  const [, number, unit = ""] = /^(-?(?:\d+\.?\d*|\.\d+)) ?(\D*)$/.exec(text) ?? []
  const factor = units.get(unit.toLowerCase().replace(/bit\/s$/, "bit"))
  if (Number(number) === 0 && unit === "") return 0
  return rounded(Number(number) * (factor ?? Number.NaN))
}

/** Rounds to 12 significant digits, which removes floating-point error. */
function rounded(value: number): number {
  return Number(value.toPrecision(12))
}

/** Parses the duration of a fault into milliseconds. */
export function parseDuration(text: string): number {
  const ms = durationMs(text)
  if (ms === null) throw invalidFault(`${text}: must be a duration such as 30s, 5m or 1h30m`)
  if (ms >= FAULT_DURATION_MIN_MS && ms <= FAULT_DURATION_MAX_MS) return ms
  const range = [FAULT_DURATION_MIN_MS, FAULT_DURATION_MAX_MS].map(formatDuration)
  throw invalidFault(`${text}: a duration must be from ${range.join(" to ")}`)
}

/** Formats a duration, as in `1m30s` or `500ms`. */
export function formatDuration(ms: number): string {
  let text = ""
  let rest = ms
  for (const unit of ["d", "h", "m", "s", "ms"]) {
    const count = Math.floor(rest / UNIT_MS[unit]!)
    if (count > 0) text += count + unit
    rest %= UNIT_MS[unit]!
  }
  return text || "0s"
}

export function checkJitter(delayMs: number, jitterMs: number): void {
  if (jitterMs <= delayMs) return
  const why = delayMs === 0 ? "needs a delay" : `must not exceed the delay of ${formatDelay(delayMs)}`
  throw invalidFault(`a jitter of ${formatDelay(jitterMs)} ${why}`)
}

export function invalidFault(message: string, hint?: string): OvlError {
  return new OvlError("lab_fault_invalid", message, { hint })
}

export function formatDelay(ms: number): string {
  return ms < 1 ? `${rounded(ms * 1_000)}us` : ms < 1_000 ? `${ms}ms` : `${rounded(ms / 1_000)}s`
}

export function formatRate(bits: number): string {
  const [unit, factor] = [...RATE_UNITS].find(([, each]) => each <= bits)!
  return `${rounded(bits / factor)}${unit}`
}
