/**
 * The tables that record a network's flows in sets, by the tuple of the connection's first packet: with the address and
 * port of a service, and not those of its member. Pure.
 *
 * Each packet of a client renews an element of `seen`, so that a connection is found however long ago it began. The first
 * packet also counts in `opened`: an element's counter would count every update, whichever rule makes it.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import { FLOW_RETENTION_MS, FLOWS_MAX, VERDICTS, type Verdict } from "../../model/flows/flow.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { REFUSED_MARK } from "../rules/marks.ts"
import {
  CLIENT_PORTS,
  LOW_PORTS,
  dport,
  IS_REPLY,
  iif,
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

export const FLOWS_TABLE = "ovl_flows"
/** Gets an element at the first reading, by which a table that was written again is told from the former one. */
export const READ_SET = "read"
export const FAMILIES = [4, 6] as const

export const seenSet = (verdict: Verdict, family: Family) => `${verdict}_seen${family}`
export const openedSet = (verdict: Verdict, family: Family) => `${verdict}_opened${family}`
/** Renewed by each packet for which `seen` has no room. */
export const overflowSet = (verdict: Verdict) => `${verdict}_overflow`
/** Refused connections have no entry in conntrack, so this set tells a repeated packet from a first one. */
const attemptsSet = (family: Family) => `attempts${family}`

/** Longer than the longest pause between two SYNs of Linux, 64 s. */
const ATTEMPT_TIMEOUT_MS = 70_000
/** An expired element takes room until it is freed. */
const ATTEMPT_GC_INTERVAL_MS = 30_000
/** Of a set that tells a repeated first packet from a new one. */
export const ATTEMPTS = { size: FLOWS_MAX, timeoutMs: ATTEMPT_TIMEOUT_MS, gcIntervalMs: ATTEMPT_GC_INTERVAL_MS }
/** Before the rules drop the packet. */
const REFUSED_PRIORITY = 10
/** IPS_CONFIRMED. An entry is confirmed after postrouting. */
const CONFIRMED = 8
/**
 * The packet priority of what no local workload has sent. Both packet mark and connection mark are taken, and the IP hooks
 * see only the bridge, not its ports. A veth clears the priority, so a workload cannot set it.
 */
const NOT_FROM_WORKLOAD = 0x6f76_0000

export const EXCLUDE = setPriority(NOT_FROM_WORKLOAD)
export const IS_EXCLUDED = metaPriority(NOT_FROM_WORKLOAD)
export const IS_FIRST: Match = {
  text: ["ct status", "! confirmed"],
  netlink: (not) => nft.hasBits({ ct: "status" }, nft.hostOrder(CONFIRMED), !not),
}
/**
 * Conntrack takes the sender of the first packet that it sees for the client, also in a connection that is older than
 * the recording.
 */
const IS_FROM_SERVER = [sport("tcp", ...LOW_PORTS), dport("tcp", ...CLIENT_PORTS), TCP_ANSWER]

function flowKey(family: Family, direction: { isReply?: true } = {}): nft.Field[] {
  const tuple = (ct: `${"saddr" | "daddr"}${Family}` | "dport") => ({ ct, ...direction })
  return [tuple(`saddr${family}`), tuple(`daddr${family}`), { ct: "protocol" }, tuple("dport")]
}

/** `isFirst` holds for one packet of a connection. `after` is done for each packet, after that test. */
function recording(
  verdict: Verdict,
  isFirst: (family: Family) => Match[],
  after?: (family: Family) => Action,
): FirewallRule[] {
  const ofFamily = (family: Family) => {
    const seen = update(seenSet(verdict, family), flowKey(family))
    const opened = update(openedSet(verdict, family), flowKey(family), true)
    return [
      rule([network(family), ...isFirst(family)], sequence(seen, opened)),
      ...(after ? [rule([network(family)], after(family))] : []),
      rule([network(family)], sequence(seen, ACCEPT)),
    ]
  }
  return [...FAMILIES.flatMap(ofFamily), rule([not(IS_REPLY)], update(overflowSet(verdict), [{ meta: "protocol" }]))]
}

/** Only the client's node records it. */
function allowedRules(): FirewallRule[] {
  const asReply = (family: Family) => update(seenSet("allowed", family), flowKey(family, { isReply: true }))
  return [
    rule([IS_REPLY], ACCEPT),
    ...FAMILIES.map((family) => rule([IS_FIRST, network(family), ...IS_FROM_SERVER], asReply(family))),
    rule([IS_EXCLUDED], ACCEPT),
    rule(IS_FROM_SERVER, ACCEPT),
    ...recording("allowed", () => [IS_FIRST]),
  ]
}

/** The node that refuses a packet records it. */
function refusedRules(): FirewallRule[] {
  const attempt = (family: Family): nft.Field[] => [...flowKey(family), { ct: "sport" }]
  const isFirst = (family: Family) => [not(IS_REPLY), not(memberOf(attemptsSet(family), ...attempt(family)))]
  return [
    rule([not(metaMark(REFUSED_MARK))], ACCEPT),
    rule([not(IS_REPLY), ...IS_FROM_SERVER], ACCEPT),
    ...recording("refused", isFirst, (family) => update(attemptsSet(family), attempt(family))),
  ]
}

/** Its key is client, server, protocol and the server's port. */
export function flowSet(family: Family): nft.ExpiringSet {
  const address = `ipv${family}_addr` as const
  return { key: [address, address, "inet_proto", "inet_service"], size: FLOWS_MAX, timeoutMs: FLOW_RETENTION_MS }
}

export function flowsTable(): Table {
  const expiringSets: Record<string, nft.ExpiringSet> = {}
  for (const verdict of VERDICTS)
    expiringSets[overflowSet(verdict)] = { key: ["ether_type"], timeoutMs: FLOW_RETENTION_MS }
  for (const family of FAMILIES) {
    const set = flowSet(family)
    for (const verdict of VERDICTS)
      for (const nameOf of [seenSet, openedSet]) expiringSets[nameOf(verdict, family)] = set
    expiringSets[attemptsSet(family)] = { ...ATTEMPTS, key: [...set.key, "inet_service"] }
  }
  const { filter } = nft.IP_PRIORITY
  const chains: Chain[] = [
    // Health checks.
    { name: "own", hook: "output", priority: filter, rules: [rule([], EXCLUDE)] },
    { name: "refused", hook: "forward", priority: REFUSED_PRIORITY, rules: refusedRules() },
    { name: "allowed", hook: "postrouting", priority: filter, rules: allowedRules() },
  ]
  return {
    family: "inet",
    name: FLOWS_TABLE,
    sets: { [READ_SET]: ["mark"] },
    ignoresElements: true,
    expiringSets,
    chains,
  }
}

/** Tells `flowsTable` which packets have come from another node. */
export function remoteFramesTable(): Table {
  const rules = [rule([iif(VXLAN_NAME)], EXCLUDE)]
  const chains: Chain[] = [{ name: "remote", hook: "prerouting", priority: nft.PRIORITY_FILTER_BRIDGED, rules }]
  return { family: "bridge", name: FLOWS_TABLE, chains }
}
