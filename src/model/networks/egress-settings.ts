/** A network's settings for egress and for rules from labels, which need the feature `egress_rules`. */
import type { FeatureUse } from "../versions/features.ts"
import type { NetworkRecord, NetworkSpec } from "./network.ts"

const OPTIONS = { closedEgress: "--closed-egress", egressFlows: "--egress-flows", labelRules: "--label-rules" } as const
type Field = keyof typeof OPTIONS
const FIELDS = Object.keys(OPTIONS) as Field[]

export type EgressRequest = Pick<NetworkSpec, Field>

/** Returns the settings that are on. A setting that the request leaves out keeps its value of `before`. */
export function egressSettings(request: EgressRequest, before: EgressRequest = {}): Pick<NetworkRecord, Field> {
  return Object.fromEntries(FIELDS.filter((field) => request[field] ?? before[field]).map((field) => [field, true]))
}

/** Returns the feature that nodes need if one of the settings is on. */
export function featureOfEgress(request: EgressRequest): FeatureUse | undefined {
  const field = FIELDS.find((each) => request[each])
  return field && { feature: "egress_rules", what: OPTIONS[field] }
}
