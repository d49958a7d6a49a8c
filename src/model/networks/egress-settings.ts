/** A network's settings for egress and for rules from labels. */
import type { NetworkRecord, NetworkSpec } from "./network.ts"

const OPTIONS = {
  closedEgress: { on: "--closed-egress", off: "--open-egress" },
  egressFlows: { on: "--egress-flows", off: "--no-egress-flows" },
  labelRules: { on: "--label-rules", off: "--no-label-rules" },
} as const
type Field = keyof typeof OPTIONS
const FIELDS = Object.keys(OPTIONS) as Field[]

export type EgressRequest = Pick<NetworkSpec, Field>

/** Returns the settings that are on. A setting that the request leaves out keeps its value of `before`. */
export function egressSettings(request: EgressRequest, before: EgressRequest = {}): Pick<NetworkRecord, Field> {
  return Object.fromEntries(FIELDS.filter((field) => request[field] ?? before[field]).map((field) => [field, true]))
}

/** Returns the update that turns the settings `found` into `wanted`. It has only the settings that differ. */
export function egressChanges(found: EgressRequest, wanted: EgressRequest): EgressRequest {
  const changed = FIELDS.filter((field) => !found[field] !== !wanted[field])
  return Object.fromEntries(changed.map((field) => [field, wanted[field] === true]))
}

/** Returns the command line's options for a request. */
export function egressOptions(request: EgressRequest): string[] {
  const given = FIELDS.filter((field) => request[field] !== undefined)
  return given.map((field) => OPTIONS[field][request[field] ? "on" : "off"])
}
