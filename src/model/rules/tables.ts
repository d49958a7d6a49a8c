/** What judges and records the connections between a network's members in its namespace, as plain values. */
import type { Family } from "../addresses/ip.ts"
import { type NetworkRecord, recordsFlows } from "../network.ts"
import type { ResolvedRule, RuleSide } from "./resolve.ts"

/** As nft(8) names it. */
export const RULES_TABLE = "inet ovl_rules"

/** The tables whose rules are the same in every network, as nft(8) names them. They are written in this order. */
export const FIXED_TABLE_NAMES = {
  gate: "bridge ovl_gate",
  handover: "inet ovl_handover",
  remoteFrames: "bridge ovl_flows",
  flows: "inet ovl_flows",
} as const
export type FixedTable = keyof typeof FIXED_TABLE_NAMES

export function fixedTablesOf(network: Pick<NetworkRecord, "closed" | "flows">): FixedTable[] {
  const recording: FixedTable[] = recordsFlows(network) ? ["remoteFrames", "flows"] : []
  return network.closed ? ["gate", "handover", ...recording] : recording
}

/** A selector that chooses endpoints has a tag, a number of 32 bits that no other selector of the network has. */
export type TaggedSide =
  | Extract<RuleSide, { kind: "any" | "addresses" }>
  | { kind: "endpoints"; selector: string; tag: number }
  /** Its tag has the addresses of the nodes, which it does not select. */
  | { kind: "outside"; except: readonly string[]; tag: number }

export interface TaggedRule extends Omit<ResolvedRule, "from" | "to"> {
  from: TaggedSide
  to: TaggedSide
}

export interface SelectedAddress {
  selector: string
  tag: number
  ip: string
}

/**
 * It is written as a whole, and is the same array until one of its rules changes. If one of its rules has `net:outside`,
 * all have it, and on the same side.
 */
export type RuleGroup = readonly TaggedRule[]

/** All of a closed network, or the part that a change concerns. */
export interface RulesState {
  /** Those in which members have addresses. */
  families: readonly Family[]
  /** All rules, also in a part. */
  groups: readonly RuleGroup[]
  addresses: readonly SelectedAddress[]
}

export interface RulesChange {
  before: RulesState
  after: RulesState
  /** An open connection may be allowed no longer, so each is judged again. */
  isNarrower: boolean
}
