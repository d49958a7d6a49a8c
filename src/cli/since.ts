/** The option --since. */
import { NO_CONFIG_KEY } from "./option.ts"
import { convert } from "./parse/convert.ts"
import { usageError } from "./usage-error.ts"

export const SINCE = {
  kind: "text",
  value: "TIME",
  config: NO_CONFIG_KEY,
  description: "Start at a time: 10m (ago), or 2026-03-01T12:00:00Z",
} as const

/** The value of --since as ISO 8601, or null. Errors: option_value_invalid. */
export function sinceOf(text: string | undefined, nowMs: number): string | null {
  if (text === undefined) return null
  if (/^\d{4}-\d\d-\d\d/.test(text)) {
    const ms = Date.parse(text)
    if (!Number.isNaN(ms)) return new Date(ms).toISOString()
  } else if (/^\d+(\.\d+)?(ms|[smhdw])/.test(text)) {
    const agoMs = convert({ kind: "duration", value: "TIME", description: "" }, { given: "--since", texts: [text] }, {})
    return new Date(Math.max(0, nowMs - Number(agoMs))).toISOString()
  }
  throw usageError("option_value_invalid", `--since: "${text}" is not a time`, "write 10m, or 2026-03-01T12:00:00Z")
}
