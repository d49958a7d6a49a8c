/**
 * Builds the table `inet ovl_handover`, by which the bridge of a closed network hands an allowed TCP connection to the
 * fast path. This file does no I/O.
 *
 * The fast path forwards frames past the bridge. It leaves a segment of an unknown connection to the bridge, and tags
 * it as a candidate by its packet priority. This table approves the tag if the network's rules have allowed the segment
 * in the role (request or reply) that its ports suggest. When the segment leaves the bridge, the fast path learns the
 * approved connection's client, server and port.
 *
 * Conntrack then no longer sees the connection's segments, so this table also remembers what was handed over. When the
 * segments of such a connection cross the bridge again, this table resets the connection if the rules refuse it, and
 * otherwise keeps `inet ovl_flows` from recording it as a new connection. Unlike the fast path, this table outlasts the
 * daemon.
 */
import type { Family } from "../../model/addresses/ip.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import {
  ADDRESS_FIELDS,
  CLIENT_PORTS,
  ctMark,
  ctState,
  dport,
  IS_REPLY,
  LOW_PORTS,
  memberOf,
  metaMark,
  network,
  not,
  sport,
  TCP_ANSWER,
} from "../firewall/matches.ts"
import {
  ACCEPT,
  type Action,
  type FirewallRule,
  type Match,
  REJECT_TCP,
  rule,
  sequence,
  setMark,
  setPriority,
  toText,
  update,
} from "../firewall/rule.ts"
import { EXCLUDE, flowSet, IS_EXCLUDED, IS_FIRST } from "../flows/tables.ts"
import { IS_SWAPPED } from "../rules/connection-chains.ts"
import { ALLOWED_MARK, REFUSAL_PRIORITY, REFUSED_MARK } from "../rules/marks.ts"
import type { Table } from "../tables/table.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

export const HANDOVER_TABLE = "ovl_handover"
export const handedSet = (family: Family) => `handed${family}`

export const ROLES = ["request", "reply"] as const
export type Role = (typeof ROLES)[number]

/**
 * The packet priority that tags a TCP segment as a candidate for the fast path. The lower half of a tag is the fast
 * path's generation, which changes when the fast path forgets its allowed connections. A veth clears the priority, so a
 * workload cannot set it.
 */
const CANDIDATE = 0x6f78_0000
const APPROVED = 0x0001_0000
export const GENERATIONS = 0x1_0000
export const candidateTag = (generation: number) => CANDIDATE + generation
export const approvedTag = (generation: number) => CANDIDATE + APPROVED + generation
/**
 * The tag of a client's segment that has returned to the bridge and that `inet ovl_flows` has skipped. The fast path
 * records the segment's time instead.
 */
export const RETURNED_TAG = 0x6f77_0000

/**
 * How long a handed-over connection is remembered: longer than the fast path keeps an element, plus the 5 days for
 * which conntrack keeps a silent connection.
 */
const HANDED_TIMEOUT_MS = 7 * 86_400_000
/** The handover chains run after the network's rules and after the recording of refused flows. */
const PRIORITY = REFUSAL_PRIORITY / 2

const IS_CANDIDATE: Match = {
  text: ["meta priority & ffff:0", "6f78:0"],
  netlink: (not) => nft.equalsMasked({ meta: "priority" }, nft.hostOrder(0xffff_0000), nft.hostOrder(CANDIDATE), not),
}
const APPROVE: Action = { text: "meta priority set meta priority | 1:0", netlink: () => nft.setPriorityBits(APPROVED) }
/**
 * Moves RETURNED_TAG from the packet's mark to its priority. The mark holds the tag while `EXCLUDE` occupies the
 * priority.
 */
const TAG_RETURNED = rule([metaMark(RETURNED_TAG)], sequence(setMark(0), setPriority(RETURNED_TAG)))

/**
 * The ports that a request and a reply must have. Without a conntrack entry, only these ports tell the rules and the
 * recording of flows which end is the client.
 */
export const PORTS_OF: Record<Role, Match[]> = {
  request: [sport("tcp", ...CLIENT_PORTS), dport("tcp", ...LOW_PORTS)],
  reply: [sport("tcp", ...LOW_PORTS), dport("tcp", ...CLIENT_PORTS), TCP_ANSWER],
}

export const PROTOCOL_FIELDS = {
  4: { base: "network", offset: 9, bytes: 1 },
  6: { base: "network", offset: 6, bytes: 1 },
} as const

/** A field of the TCP header, by its offset. */
export type TcpField = (offset: number, bytes: number) => nft.Field
const inTransportHeader: TcpField = (offset, bytes) => ({ base: "transport", offset, bytes })

/** Returns the fields of a segment that form its connection's key in a `flowSet`. */
export function connectionKey(family: Family, role: Role, tcp = inTransportHeader): nft.Field[] {
  const source = ADDRESS_FIELDS.saddr[family]
  const destination = ADDRESS_FIELDS.daddr[family]
  return role === "request"
    ? [source, destination, PROTOCOL_FIELDS[family], tcp(2, 2)]
    : [destination, source, PROTOCOL_FIELDS[family], tcp(0, 2)]
}

export function handoverTable(): Table {
  const sets = FAMILIES.map((family) => [handedSet(family), { key: flowSet(family).key, timeoutMs: HANDED_TIMEOUT_MS }])
  return {
    family: "inet",
    name: HANDOVER_TABLE,
    expiringSets: Object.fromEntries(sets),
    chains: [
      { name: "approve", hook: "forward", priority: PRIORITY, rules: approvals() },
      { name: "resets", hook: "forward", priority: PRIORITY + 1, rules: resets() },
      { name: "skip-flows", hook: "postrouting", priority: IP_PRIORITY.filter - 1, rules: returns() },
      { name: "tag-skipped", hook: "postrouting", priority: IP_PRIORITY.filter + 1, rules: [TAG_RETURNED] },
    ],
  }
}

/**
 * Builds the rules that approve a segment for the fast path if its direction in conntrack agrees with its ports. A
 * segment that has passed as part of a connection in the other direction must not open the fast path for this
 * direction.
 */
function approvals(): FirewallRule[] {
  const hasRole: Record<Role, Match[][]> = {
    request: [
      [not(IS_SWAPPED), not(IS_REPLY)],
      [IS_SWAPPED, IS_REPLY],
    ],
    reply: [
      [not(IS_SWAPPED), IS_REPLY],
      [IS_SWAPPED, not(IS_REPLY)],
    ],
  }
  // An INVALID segment is approved too, because the network's rules have checked it by its ports.
  const approve = (family: Family, role: Role) =>
    [...hasRole[role], [ctState("INVALID")]].map((tracked) =>
      rule(
        [network(family), ...PORTS_OF[role], ...tracked],
        sequence(update(handedSet(family), connectionKey(family, role)), APPROVE, ACCEPT),
        `approve ${role} of IPv${family} if ${toText(rule(tracked, ACCEPT))}`,
      ),
    )
  return [
    rule([not(IS_CANDIDATE)], ACCEPT),
    rule([not(metaMark(ALLOWED_MARK))], ACCEPT),
    // A connection's first tracked segment is not approved, so that the rules of `returns` do not take this same
    // segment for one of a connection that was handed to the fast path earlier.
    rule([IS_FIRST], ACCEPT),
    ...FAMILIES.flatMap((family) => ROLES.flatMap((role) => approve(family, role))),
  ]
}

function resets(): FirewallRule[] {
  const reset = (family: Family, role: Role) => {
    const wasHanded = memberOf(handedSet(family), ...connectionKey(family, role))
    return rule([network(family), TCP_ANSWER, wasHanded], REJECT_TCP, `reset ${role} of @${handedSet(family)}`)
  }
  return [
    rule([not(metaMark(REFUSED_MARK))], ACCEPT),
    // A connection with a connection mark is skipped, because the table `inet ovl_rules` resets it.
    rule([not(ctMark(0))], ACCEPT),
    ...FAMILIES.flatMap((family) => ROLES.map((role) => reset(family, role))),
  ]
}

/**
 * Builds the rules that keep `inet ovl_flows` from recording a connection as new when its segments leave the fast path
 * and cross the bridge again. That table takes each new conntrack entry for a new connection, unless the segment has
 * the priority `EXCLUDE`.
 */
function returns(): FirewallRule[] {
  const skip = (family: Family) => {
    const set = handedSet(family)
    const key = connectionKey(family, "request")
    return rule(
      [IS_FIRST, not(IS_EXCLUDED), network(family), ...PORTS_OF.request, TCP_ANSWER, memberOf(set, ...key)],
      sequence(setMark(RETURNED_TAG), EXCLUDE, update(set, key)),
      `skip a request of @${set}`,
    )
  }
  return FAMILIES.map(skip)
}
