/** The option --since. */
import { NO_CONFIG_KEY } from "./option.ts"
import { usageError } from "./usage-error.ts"
import { parseTime } from "./times.ts"

export const SINCE = {
  kind: "text",
  value: "TIME",
  config: NO_CONFIG_KEY,
  description: "Start at a time: 10m (ago), 12:00, 2026-03-01 12:00, or RFC 3339",
} as const

/** Parses `--since` into RFC 3339. A time without a zone is local. Errors: option_value_invalid. */
export function parseSince(text: string | undefined, nowMs: number): string | undefined {
  if (text === undefined) return undefined
  const ms = parseTime(text, nowMs)
  if (ms !== null) return new Date(ms).toISOString()
  const hint = 'write 10m, 12:00, "2026-03-01 12:00" or 2026-03-01T12:00:00Z'
  throw usageError("option_value_invalid", `--since: "${text}" is not a time`, hint)
}
