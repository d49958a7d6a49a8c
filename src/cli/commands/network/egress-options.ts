/** The options for egress and for rules from labels, which `network create` and `network update` share. */

export const CLOSED_EGRESS_OPTION = {
  kind: "flag",
  description: "Let its workloads open only the connections to the outside that a rule allows",
} as const

export const EGRESS_FLOWS_OPTION = {
  kind: "flag",
  description: "Record where its workloads connect outside; closed egress always does",
} as const

export const LABEL_RULES_OPTION = {
  kind: "flag",
  description: "Let the labels ovl.rule.* of its Docker containers add rules",
} as const
