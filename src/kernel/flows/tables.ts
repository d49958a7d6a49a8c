/**
 * Builds the tables that record a network's flows in sets, without I/O. A flow's key is the tuple of the connection's
 * first packet, so it has a service's address and port and not those of the service's member.
 *
 * Each packet of a client renews an element of `seen`, so that a connection is found however long ago it began. The
 * first packet also counts in the separate set `opened`, because an element's counter counts every update, whichever
 * rule makes it.
 *
 * Within a network, an allowed SYN does not renew `seen`. A client sends further segments only if the server has
 * accepted, so an element of `opened` that is newer than that of `seen` shows an attempt without an answer.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import { FLOW_RETENTION_MS, FLOWS_MAX, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import * as nft from "../../netlink/nft-rules.ts"
import type { ExpiringSet } from "../../netlink/nft-sets.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { REFUSED_MARK } from "../rules/marks.ts"
import {
  CLIENT_PORTS,
  LOW_PORTS,
  DESTINATION_PORT,
  dport,
  IS_REPLY,
  iif,
  l4proto,
  memberOf,
  metaMark,
  metaPriority,
  network,
  not,
  sport,
  TCP_ANSWER,
} from "../firewall/matches.ts"
import type { Chain, Table } from "../tables/table.ts"
import {
  ACCEPT,
  type Action,
  type Match,
  type FirewallRule,
  rule,
  sequence,
  setPriority,
  update,
} from "../firewall/rule.ts"
import { PRIORITY_FILTER_BRIDGED, IP_PRIORITY } from "../../netlink/nft-changes.ts"

export const FLOWS_TABLE = "ovl_flows"
/**
 * The set that gets an element when the flows are first read. An empty set therefore shows that the table was
 * rewritten.
 */
export const READ_SET = "read"

export const seenSet = (verdict: Verdict, family: Family) => `${verdict}_seen${family}`
export const openedSet = (verdict: Verdict, family: Family) => `${verdict}_opened${family}`
/** Names the set whose element is renewed by each packet for which the set `seen` has no room. */
export const overflowSet = (verdict: Verdict) => `${verdict}_overflow`
/**
 * Names the set that tells a repeated packet from a first packet. Refused connections have no conntrack entry for that.
 */
const attemptsSet = (family: Family) => `attempts${family}`

/** The timeout exceeds the longest pause between two SYNs of Linux, which is 64 s. */
const ATTEMPT_TIMEOUT_MS = 70_000
/** How often the kernel frees expired attempts. An expired element takes room in the set until it is freed. */
const ATTEMPT_GC_INTERVAL_MS = 30_000
/** The size and timeouts of a set that tells a repeated first packet from a new connection's. */
export const ATTEMPTS = { size: FLOWS_MAX, timeoutMs: ATTEMPT_TIMEOUT_MS, gcIntervalMs: ATTEMPT_GC_INTERVAL_MS }
/** The chain that records refused packets runs before the network's rules drop them. */
const REFUSED_PRIORITY = 10
/** The conntrack status bit IPS_CONFIRMED. The kernel confirms an entry after postrouting. */
const CONFIRMED = 8
/** The conntrack status bit IPS_SEEN_REPLY. */
const SEEN_REPLY = 2
/**
 * The packet priority that labels packets which no local workload has sent. Both packet mark and connection mark are
 * taken, and the IP hooks see only the bridge, not its ports. A veth clears the priority, so a workload cannot set it.
 */
const NOT_FROM_WORKLOAD = 0x6f76_0000

export const EXCLUDE = setPriority(NOT_FROM_WORKLOAD)
export const IS_EXCLUDED = metaPriority(NOT_FROM_WORKLOAD)
export const IS_FIRST: Match = {
  text: ["ct status", "! confirmed"],
  netlink: (not) => nft.hasBits({ ct: "status" }, nft.hostOrder(CONFIRMED), !not),
}
const HAS_REPLY: Match = {
  text: ["ct status", "seen-reply"],
  netlink: (not) => nft.hasBits({ ct: "status" }, nft.hostOrder(SEEN_REPLY), not),
}
/**
 * Matches TCP packets that appear to come from a server. Conntrack takes the sender of the first packet that it sees
 * for the client, even in a connection that began before the recording.
 */
const IS_FROM_SERVER = [sport("tcp", ...LOW_PORTS), dport("tcp", ...CLIENT_PORTS), TCP_ANSWER]

function flowKey(family: Family, direction: { isReply?: true } = {}): nft.Field[] {
  const tuple = (ct: `${"saddr" | "daddr"}${Family}` | "dport") => ({ ct, ...direction })
  return [tuple(`saddr${family}`), tuple(`daddr${family}`), { ct: "protocol" }, tuple("dport")]
}

/** The packets that one nf_tables rule records, with the key of their flow and the field of their source port. */
interface FlowKind {
  family: Family
  matches: Match[]
  key: nft.Field[]
  sport: nft.Field
}

const FLOW_KINDS = FAMILIES.map(
  (family): FlowKind => ({ family, matches: [network(family)], key: flowKey(family), sport: { ct: "sport" } }),
)

/**
 * The kinds for a table in the host's namespace, whose rules an administrator may save and load again. nft(8) loads a
 * connection's port only after a match of TCP or UDP, so the other protocols get the port 0.
 */
export const HOST_FLOW_KINDS = FLOW_KINDS.flatMap((kind): FlowKind[] => {
  const withPorts = [l4proto("tcp"), l4proto("udp")]
  const noPort = { constant: new Uint8Array(2), as: DESTINATION_PORT }
  return [
    ...withPorts.map((protocol) => ({ ...kind, matches: [...kind.matches, protocol] })),
    { ...kind, matches: [...kind.matches, ...withPorts.map(not)], key: kind.key.with(-1, noPort), sport: noPort },
  ]
})

interface Recording {
  /** Matches one packet of each connection. */
  isFirst: (kind: FlowKind) => Match[]
  /** This action runs for each packet, after the test `isFirst`. */
  after?: (kind: FlowKind) => Action
  /** The verdict on a recorded packet. */
  end: Action
}

function recording(verdict: Verdict, kinds: readonly FlowKind[], { isFirst, after, end }: Recording): FirewallRule[] {
  const rulesOfKind = (kind: FlowKind) => {
    const { family, matches, key } = kind
    const seen = update(seenSet(verdict, family), key)
    const opened = update(openedSet(verdict, family), key, true)
    return [
      rule([...matches, ...isFirst(kind)], sequence(seen, opened)),
      ...(after ? [rule(matches, after(kind))] : []),
      rule(matches, sequence(seen, end)),
    ]
  }
  return [...kinds.flatMap(rulesOfKind), rule([not(IS_REPLY)], update(overflowSet(verdict), [{ meta: "protocol" }]))]
}

/**
 * Builds the rules that record a client's packet as allowed, and accept it unless the set is full. The rules `first`
 * come before those that record any packet.
 */
export function recordAllowed(kinds: readonly FlowKind[], first: readonly FirewallRule[] = []): FirewallRule[] {
  const general = recording("allowed", kinds, { isFirst: () => [IS_FIRST], end: ACCEPT })
  return [rule(IS_FROM_SERVER, ACCEPT), ...first, ...general]
}

/** Builds the rules that keep SYNs out of `seen`. Established connections come first, and pass no further rule. */
function attemptRules(): FirewallRule[] {
  const record = (nameOf: typeof seenSet, when: Match[]) =>
    FLOW_KINDS.map(({ family, matches, key }) =>
      rule([...matches, ...when], sequence(update(nameOf("allowed", family), key, nameOf === openedSet), ACCEPT)),
    )
  return [
    ...record(seenSet, [HAS_REPLY]),
    ...record(openedSet, [IS_FIRST, not(TCP_ANSWER)]),
    rule([not(IS_FIRST), not(TCP_ANSWER)], ACCEPT),
  ]
}

/** Builds the rules that record a packet as refused, and give it the verdict `end` unless the set is full. */
export function recordRefused(kinds: readonly FlowKind[], end: Action): FirewallRule[] {
  const isFirst = ({ family, key, sport }: FlowKind) => [
    not(IS_REPLY),
    not(memberOf(attemptsSet(family), ...key, sport)),
  ]
  const after = ({ family, key, sport }: FlowKind) => update(attemptsSet(family), [...key, sport])
  return [rule([not(IS_REPLY), ...IS_FROM_SERVER], end), ...recording("refused", kinds, { isFirst, after, end })]
}

/** Builds the rules that record allowed flows. Only the client's node records such a flow. */
function allowedRules(): FirewallRule[] {
  const recordReply = (family: Family) => update(seenSet("allowed", family), flowKey(family, { isReply: true }))
  return [
    rule([IS_REPLY], ACCEPT),
    ...FAMILIES.map((family) => rule([IS_FIRST, network(family), ...IS_FROM_SERVER], recordReply(family))),
    rule([IS_EXCLUDED], ACCEPT),
    ...recordAllowed(FLOW_KINDS, attemptRules()),
  ]
}

/** Builds the rules that record refused flows. The node that refuses a packet records it. */
function refusedRules(): FirewallRule[] {
  return [rule([not(metaMark(REFUSED_MARK))], ACCEPT), ...recordRefused(FLOW_KINDS, ACCEPT)]
}

/** Defines a set of flows, keyed by client, server, protocol and the server's port. */
export function flowSet(family: Family): ExpiringSet {
  const address = `ipv${family}_addr` as const
  return { key: [address, address, "inet_proto", "inet_service"], size: FLOWS_MAX, timeoutMs: FLOW_RETENTION_MS }
}

/** Defines the sets of a table that records up to `size` flows of each verdict and family. */
export function flowSets(size: number): Record<string, ExpiringSet> {
  const expiringSets: Record<string, ExpiringSet> = {}
  for (const verdict of VERDICTS)
    expiringSets[overflowSet(verdict)] = { key: ["ether_type"], timeoutMs: FLOW_RETENTION_MS }
  for (const family of FAMILIES) {
    const set = { ...flowSet(family), size }
    for (const verdict of VERDICTS)
      for (const nameOf of [seenSet, openedSet]) expiringSets[nameOf(verdict, family)] = set
    expiringSets[attemptsSet(family)] = { ...ATTEMPTS, key: [...set.key, "inet_service"] }
  }
  return expiringSets
}

export function flowsTable(): Table {
  const { filter } = IP_PRIORITY
  const chains: Chain[] = [
    // This chain keeps the node's own packets, which are health checks, from being recorded as flows.
    { name: "own", hook: "output", priority: filter, rules: [rule([], EXCLUDE)] },
    { name: "refused", hook: "forward", priority: REFUSED_PRIORITY, rules: refusedRules() },
    { name: "allowed", hook: "postrouting", priority: filter, rules: allowedRules() },
  ]
  return {
    family: "inet",
    name: FLOWS_TABLE,
    sets: { [READ_SET]: ["mark"] },
    ignoresElements: true,
    expiringSets: flowSets(FLOWS_MAX),
    chains,
  }
}

/**
 * Builds the bridge table that labels packets from other nodes, so that `flowsTable` does not record them as allowed.
 */
export function remoteFramesTable(): Table {
  const rules = [rule([iif(VXLAN_NAME)], EXCLUDE)]
  const chains: Chain[] = [{ name: "remote", hook: "prerouting", priority: PRIORITY_FILTER_BRIDGED, rules }]
  return { family: "bridge", name: FLOWS_TABLE, chains }
}
