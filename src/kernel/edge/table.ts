/**
 * Builds the parts of the table `inet ovl-edge` that belong to no single workload, without I/O.
 *
 * The table judges a packet by the tuple of its connection's first packet. Other programs use the host's connection
 * marks, so a set remembers allowed flows, each with the table's epoch. A new epoch has all of them judged again.
 */
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { OUTSIDE_ADDRESSES } from "../../model/diagnostics/forwarding.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import {
  DOCKER_GATEWAY_BRIDGE,
  EDGE_TABLE,
  type EdgeHost,
  EGRESS_FLOWS_MAX,
  LEARNT_LIFETIME_MS,
} from "../../model/kernel/edge.ts"
import { NOT_PUBLIC } from "../../model/nodes/node-addresses.ts"
import { AZURE_PLATFORM } from "../../model/rules/outside.ts"
import { type Field, tagField } from "../../netlink/nft-rules.ts"
import type { ExpiringSet } from "../../netlink/nft-sets.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { PROBE_MARKS } from "../../packets/forwarding-probe.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { isProbe } from "../firewall/forwarding-records.ts"
import {
  ADDRESS_FIELDS,
  ctState,
  daddr,
  ICMP,
  IS_REPLY,
  icmpType,
  iif,
  l4proto,
  memberOf,
  network,
  not,
  originalDaddr,
  originalDport,
  TCP_ANSWER,
  TO_OTHER_HOST,
} from "../firewall/matches.ts"
import {
  ACCEPT,
  DROP,
  type FirewallRule,
  goto,
  jump,
  jumpBy,
  REJECT_TCP,
  RETURN,
  rule,
  update,
} from "../firewall/rule.ts"
import { flowSets, HOST_FLOW_KINDS, READ_SET, recordAllowed, recordRefused } from "../flows/tables.ts"
import { type Contents, merged, setOf } from "../tables/contents.ts"
import type { Table } from "../tables/table.ts"
import { PUBLISHED_MAPS, publishedContents } from "./published.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** Names the set of the bridges and addresses from which the filtered and recorded workloads send. */
export const sourcesSet = (family: Family) => `sources${family}`
/** Names the map from a workload's address to the chain that judges its connections. */
export const policiesMap = (family: Family) => `policies${family}`
/** Names the set of learnt addresses. A key has the workload's address, a selector's tag and the learnt address. */
export const learntSet = (family: Family) => `learnt${family}`
const passedSet = (family: Family) => `passed${family}`
const nodesSet = (family: Family) => `nodes${family}`

/** The chains in which those of workloads continue. `onlyOutside` returns for the outside, and refuses all else. */
export const CHAINS = {
  recall: "recall",
  remember: "remember",
  allowed: "allowed",
  refused: "refused",
  recorded: "recorded",
  onlyOutside: "only-outside",
}

/** The room in a set of learnt addresses. It exceeds the node's quota, since a container may have several sources. */
const LEARNT_ELEMENTS_MAX = 2 ** 20
/** An allowed flow meets the rules again after this timeout, which renews its learnt address. So does one without room. */
const PASSED = { timeoutMs: 1_000, gcIntervalMs: 5_000, size: 32_768 }

export const EDGE_BASE: Table = {
  family: "inet",
  name: EDGE_TABLE,
  // The chain runs after conntrack and before any destination NAT.
  chains: [{ name: "egress", hook: "prerouting", priority: IP_PRIORITY.mangle, rules: [] }],
  sets: {
    ...byFamily(sourcesSet, (address) => ["ifname", address] as const),
    ...byFamily(nodesSet, (address) => [address]),
  },
  maps: { ...byFamily(policiesMap, (address) => ({ key: [address], value: ["verdict"] as const })), ...PUBLISHED_MAPS },
  expiringSets: {
    ...byFamily(learntSet, learntSetOf),
    ...byFamily(passedSet, passedSetOf),
    ...flowSets(EGRESS_FLOWS_MAX),
    // The element of this set never expires. The set is listed here so that repairs leave it alone, like the flows.
    [READ_SET]: { key: ["mark"], timeoutMs: 0 },
  },
}

type AddressType = `ipv${Family}_addr`

function byFamily<T>(nameOf: (family: Family) => string, typeOf: (address: AddressType) => T): Record<string, T> {
  return Object.fromEntries(FAMILIES.map((family) => [nameOf(family), typeOf(`ipv${family}_addr`)]))
}

function learntSetOf(address: AddressType): ExpiringSet {
  return { key: [address, "mark", "mark", address], timeoutMs: LEARNT_LIFETIME_MS, size: LEARNT_ELEMENTS_MAX }
}

function passedSetOf(address: AddressType): ExpiringSet {
  return { ...PASSED, key: ["mark", address, address, "inet_proto", "inet_service"] }
}

/** Builds the chains that contain the epoch. Their comments omit it, so that tables of all epochs compare as equal. */
export function epochChains(epoch: number): Contents["chains"] {
  const kinds = HOST_FLOW_KINDS.map((kind) => ({
    ...kind,
    set: passedSet(kind.family),
    key: [tagField(epoch), ...kind.key],
  }))
  const allow = goto(CHAINS.allowed)
  const recall = kinds.map(({ matches, set, key }) =>
    rule([...matches, memberOf(set, ...key)], allow, "allowed in this epoch"),
  )
  // An ICMP error has the tuple of another protocol's connection.
  const remember = kinds.map(({ matches, set, key }) =>
    rule([...matches, not(ctState("RELATED"))], update(set, key), "remember"),
  )
  return new Map([
    [CHAINS.recall, recall],
    [CHAINS.remember, [...remember, rule([], allow)]],
  ])
}

export function hostContents({ onLink, nodes, neighbours, published }: EdgeHost, epoch = 0): Contents {
  const betweenNeighbours = neighbours.map(({ bridge, subnet }) =>
    rule([iif(bridge), daddr(subnet), TO_OTHER_HOST], ACCEPT),
  )
  const chains = new Map([
    [CHAINS.allowed, allowedRules()],
    ...epochChains(epoch),
    [CHAINS.recorded, recordedRules()],
    ["record-refused", recordRefused(HOST_FLOW_KINDS, RETURN)],
    [CHAINS.refused, refusedRules()],
    [CHAINS.onlyOutside, onlyOutsideRules(onLink)],
    ["request", [...betweenNeighbours, ...requestRules()]],
    // ICMP errors have no port that a rule could allow, and a connection needs them to find its path's MTU.
    ["reply", [rule([ctState("RELATED")], ACCEPT), ...betweenNeighbours, ...BY_POLICY]],
    ["egress", entryRules()],
  ])
  const contents = { chains, elements: new Map() }
  for (const address of nodes) setOf(contents, nodesSet(familyOf(address))).set(addressHex(address), "")
  return merged(contents, publishedContents(published))
}

/** These rules continue in the chain of the workload that has opened the connection. They skip untracked packets. */
const BY_POLICY = FAMILIES.map((family) => rule([], jumpBy(policiesMap(family), family, [{ ct: `saddr${family}` }])))

/**
 * Builds the rules that every packet of the host meets. Replies of TCP are not judged, because the workload's next
 * acknowledgement gets a reset. A stream of datagrams would go on without the workload.
 */
function entryRules(): FirewallRule[] {
  const source = (family: Family): Field[] => [{ meta: "iifname" }, ADDRESS_FIELDS.saddr[family]]
  return [
    rule([IS_REPLY, l4proto("tcp")], ACCEPT),
    rule([IS_REPLY], goto("reply")),
    ...FAMILIES.map((family) =>
      rule([network(family), memberOf(sourcesSet(family), ...source(family))], goto("request")),
    ),
  ]
}

/** The probes that pass closed egress. Only the probe that goes through source NAT shows that Docker's is gone. */
const PASSING_PROBES = [
  { bridge: EGRESS_BRIDGE_NAME, mark: PROBE_MARKS.stopped },
  { bridge: DOCKER_GATEWAY_BRIDGE, mark: PROBE_MARKS.stopped },
  { bridge: DOCKER_GATEWAY_BRIDGE, mark: PROBE_MARKS.inHost },
]

/** Builds the rules for a workload's packets. The last one drops untracked packets, and those of a source without a policy. */
function requestRules(): FirewallRule[] {
  const { neighbourSolicit, neighbourAdvert, listenerReport } = ICMP[6]
  const bySource = (family: Family) => jumpBy(policiesMap(family), family, [ADDRESS_FIELDS.saddr[family]])
  return [
    ...[neighbourSolicit, neighbourAdvert, listenerReport].map((type) =>
      rule([icmpType(6, type), not(TO_OTHER_HOST)], ACCEPT),
    ),
    // A workload gains nothing by imitating these probes: the table `inet ovl` drops them, and no host has their destination.
    ...PASSING_PROBES.flatMap(({ bridge, mark }) =>
      FAMILIES.map((family) => rule([daddr(OUTSIDE_ADDRESSES[family]), iif(bridge), ...isProbe("tcp", mark)], ACCEPT)),
    ),
    ...FAMILIES.map((family) => rule([], bySource(family))),
    rule([], DROP),
  ]
}

/** The packets that match one of these are not recorded: they are replies, ICMP errors, or belong to no connection. */
const IS_NO_FLOW = [IS_REPLY, not(ctState("NEW", "ESTABLISHED"))]

function allowedRules(): FirewallRule[] {
  return [...IS_NO_FLOW.map((match) => rule([match], ACCEPT)), ...recordAllowed(HOST_FLOW_KINDS), rule([], ACCEPT)]
}

/** Builds the policy of workloads with open egress. ovl's probes leave from their interfaces, and are no flows. */
function recordedRules(): FirewallRule[] {
  const { roundTrip, inHost } = PROBE_MARKS
  // The reset that ends a round trip has the next sequence number.
  const probes = [roundTrip, roundTrip + 1, inHost].map((mark) => rule(isProbe("tcp", mark), ACCEPT))
  return [...probes, rule([], goto(CHAINS.allowed))]
}

function refusedRules(): FirewallRule[] {
  return [
    ...IS_NO_FLOW.map((match) => rule([match], DROP)),
    rule([], jump("record-refused")),
    rule([TCP_ANSWER], REJECT_TCP),
    rule([], DROP),
  ]
}

function onlyOutsideRules(onLink: readonly string[]): FirewallRule[] {
  const toNodes = FAMILIES.map((family) => [network(family), memberOf(nodesSet(family), { ct: `daddr${family}` })])
  const toSubnets = [...NOT_PUBLIC, ...onLink].map((subnet) => [originalDaddr(subnet)])
  const { address, tcpPorts } = AZURE_PLATFORM
  const toPlatform = tcpPorts.map((port) => [originalDaddr(address), originalDport("tcp", port)])
  return [...toSubnets, ...toNodes, ...toPlatform].map((matches) => rule(matches, goto(CHAINS.refused)))
}
