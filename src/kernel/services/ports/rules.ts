/**
 * Builds the base chains of the host's table `inet ovl-ingress`, without I/O. They change only with the transit
 * networks, with published ranges, and when the first tenant-limited node appears or the last one goes.
 */
import { type Family, familyOf } from "../../../model/addresses/ip.ts"
import type { LimitedEntry, ServicePortState, ServicePortsState, TransitState } from "../../../model/services/ports.ts"
import {
  gatewayAddress,
  PAIR_RANGES,
  pairAddress,
  pairSubnet,
  TRANSIT_DEVICE_PREFIX,
  TRANSIT_RANGES,
  transitMark,
} from "../../../model/services/transit.ts"
import * as nft from "../../../netlink/nft-rules.ts"
import type { MapType, SetKey } from "../../../netlink/nft-sets.ts"
import { FAMILIES } from "../../../packets/fields.ts"
import {
  ADDRESS_FIELDS,
  ctState,
  daddr,
  DESTINATION_PORT,
  dport,
  FROM_THIS_HOST,
  iif,
  IS_REPLY,
  l4proto,
  memberOf,
  network,
  not,
  oif,
  originalDaddr,
  saddr,
  TCP_SYN,
  TO_THIS_HOST,
} from "../../firewall/matches.ts"
import type { Chain, Table } from "../../tables/table.ts"
import {
  ACCEPT,
  type Action,
  clampMss,
  DROP,
  jump,
  jumpBy,
  type Match,
  REJECT_TCP,
  REJECT_UDP,
  type FirewallRule,
  rule,
  setMark,
  snat,
} from "../../firewall/rule.ts"

export const FROM_TRANSIT = iif({ prefix: TRANSIT_DEVICE_PREFIX })
export const TO_TRANSIT = oif({ prefix: TRANSIT_DEVICE_PREFIX })
const PORT = [{ meta: "l4proto" }, DESTINATION_PORT] as const
/**
 * The chains' priorities. `first` runs before the table `raw`; `mark` runs after conntrack and the table `mangle`;
 * `dnat`, `filter` and `snat` run before other programs' NAT and filter rules; `last` runs after them.
 */
const PRIORITIES = { first: -310, mark: -140, dnat: -102, filter: -10, snat: 99, last: 150 }

/** Returns the table's sets, maps and base chains. Without transit networks it has no chains. */
export function baseTable({ transits, limited }: Pick<ServicePortsState, "transits" | "limited">): Table {
  const sets: Record<string, SetKey> = { bridges: ["ifname"] }
  const maps: Record<string, MapType> = {}
  const port = ["inet_proto", "inet_service"] as const
  for (const family of FAMILIES) {
    const address = `ipv${family}_addr` as const
    sets[`nodes${family}`] = [address]
    sets[`ports${family}`] = port
    sets[`address-ports${family}`] = [address, ...port]
    maps[`entries${family}`] = { key: port, value: ["verdict"] }
    maps[`address-entries${family}`] = { key: [address, ...port], value: ["verdict"] }
    maps[`slots${family}`] = { key: ["ifname", ...port], value: ["verdict"] }
    maps[`targets${family}`] = { key: ["number"], value: [address, "inet_service"] }
    maps[`range-targets${family}`] = { key: ["number"], value: [address] }
    maps[`range-ports${family}`] = { key: ["mark", "inet_service"], value: ["inet_service"] }
    if (!limited) continue
    sets[`limited${family}`] = [address]
    sets[`limited-slots${family}`] = [address, ...port]
    sets[`limited-nodes${family}`] = [address, address]
  }
  const chains = transits.length > 0 ? baseChains(transits, limited) : []
  return { family: "inet", name: "ovl-ingress", sets, maps, chains }
}

type RulesOf = (transit: TransitState, family: Family) => FirewallRule[]

function forEachFamily(transits: readonly TransitState[], rulesOf: RulesOf): FirewallRule[] {
  return transits.flatMap((transit) => transit.families.flatMap((family) => rulesOf(transit, family)))
}

function baseChains(transits: readonly TransitState[], limited: ServicePortsState["limited"]): Chain[] {
  const each = (rulesOf: RulesOf) => forEachFamily(transits, rulesOf)
  const forLimited = (rulesOf: RulesOf) =>
    each((transit, family) => (limited && transit.secure ? rulesOf(transit, family) : []))
  const families = FAMILIES.filter((family) => transits.some((transit) => transit.families.includes(family)))
  const entries = [rule([not(TO_THIS_HOST)], ACCEPT), ...families.flatMap(entryRules)]
  const arrivals = [
    ...families.map((family) => rule([FROM_TRANSIT], jumpBy(`slots${family}`, family, [{ meta: "iifname" }, ...PORT]))),
    TO_IPV4_LOOPBACK,
  ]
  const { mark, dnat, filter, snat, last } = PRIORITIES
  const toNowhere = refusals([FROM_TRANSIT, TO_TRANSIT])
  const admit = [
    ...forLimited((transit, family) => limitedRules(transit, family, limitedRanges(limited))),
    ...each(admissions),
    ...STRANGERS,
  ]
  const sources = [...each(sourceRules), ...forLimited(limitedSourceRules)]
  return [
    ...transitMarkChains(transits, PRIORITIES.first),
    { name: "admit", hook: "prerouting", priority: mark, rules: admit },
    { name: "errors", type: "route", hook: "output", priority: mark, rules: each(markReplies) },
    { name: "balance", type: "nat", hook: "prerouting", priority: dnat, rules: [...arrivals, ...entries] },
    { name: "balance-own", type: "nat", hook: "output", priority: dnat, rules: [ON_IPV6_LOOPBACK, ...entries] },
    { name: "no-node", hook: "input", priority: filter, rules: [ON_IPV6_LOOPBACK, ...families.flatMap(untranslated)] },
    { name: "no-member", hook: "forward", priority: filter, rules: toNowhere },
    { name: "sources", type: "nat", hook: "postrouting", priority: snat, rules: sources },
    { name: "contain", hook: "postrouting", priority: last, rules: [...each(mssRules), ...CONTAINMENT] },
  ]
}

/**
 * Returns the chains that only mark packets. The table `inet ovl-keep` has them too, so that open connections stay routed
 * while `inet ovl-ingress` is missing.
 *
 * A firewall's reverse path filter, such as firewalld's for IPv6, looks up the route to a packet's source with the
 * packet's mark. A request passes it only with the mark, which leads back to the transit. A member's reply passes it
 * only without the mark. So requests are marked before such filters, and replies after them. The chain `admit` marks
 * requests again, because the table `mangle` may overwrite a mark, as wg-quick's rules do.
 */
export function transitMarkChains(transits: readonly TransitState[], requestPriority = PRIORITIES.mark): Chain[] {
  return [
    {
      name: "mark-requests",
      hook: "prerouting",
      priority: requestPriority,
      rules: forEachFamily(transits, markRequests),
    },
    {
      name: "mark-replies",
      hook: "prerouting",
      priority: PRIORITIES.last,
      rules: forEachFamily(transits, markReplies),
    },
  ]
}

/** Exempts connections to ::1 from the published ports' rules, because the daemon listens there. */
const ON_IPV6_LOOPBACK = rule([daddr("::1")], ACCEPT)
/** Keeps other hosts from the ports that are published on a loopback address. */
const TO_IPV4_LOOPBACK = rule([daddr("127.0.0.0/8")], ACCEPT)

/**
 * Accepts the only packets that may come from a transit interface or go to its addresses: requests for a transit port,
 * and their replies.
 */
function admissions(transit: TransitState, family: Family): FirewallRule[] {
  const pairs = pairSubnet(transit, family)
  return [
    ...markRequests(transit, family),
    rule([iif(transit.device), saddr(pairs), IS_REPLY], ACCEPT),
    rule([IS_REPLY, originalDaddr(pairs)], ACCEPT),
  ]
}

function markRequests(transit: TransitState, family: Family): FirewallRule[] {
  return [rule([iif(transit.device), daddr(pairSubnet(transit, family))], markFor(transit))]
}

type LimitedRange = LimitedEntry["transitPorts"][number] & Pick<LimitedEntry, "pair">

/** Returns the ranges to which tenant-limited nodes may connect. Each is a rule, whereas a single port is an element. */
export function limitedRanges(limited: readonly LimitedEntry[] = []): LimitedRange[] {
  return limited.flatMap(({ pair, transitPorts }) =>
    transitPorts.flatMap((port) => (port.count > 1 ? { ...port, pair } : [])),
  )
}

/**
 * Restricts the packets of tenant-limited nodes. The tunnel's filter has checked that they have the address that stands
 * for that node (`pairAddress`) as source or destination. Such a node may connect only to its tenants' transit ports
 * and the probe's port, and not from a client address whose reply would go elsewhere.
 */
function limitedRules(transit: TransitState, family: Family, ranges: readonly LimitedRange[]): FirewallRule[] {
  const from = iif(transit.device)
  const destination = ADDRESS_FIELDS.daddr[family]
  const request = [from, network(family), memberOf(`limited${family}`, destination)]
  return [
    rule([from, saddr(PAIR_RANGES[family]), daddr(PAIR_RANGES[family])], DROP),
    rule([...request, FROM_THIS_HOST], DROP),
    rule([...request, memberOf(`limited-slots${family}`, destination, ...PORT)], markFor(transit)),
    ...ranges
      .filter(({ pair }) => familyOf(pair) === family)
      .map((range) => rule([from, daddr(range.pair), toTransitPorts(range)], markFor(transit))),
    rule([...request, not(ctState("RELATED"))], DROP),
  ]
}

/**
 * Applies source NAT to clients with an address that a tenant-limited node reports as its own, but only for connections
 * to that node.
 */
function limitedSourceRules(transit: TransitState, family: Family): FirewallRule[] {
  const isOwn = memberOf(`limited-nodes${family}`, ADDRESS_FIELDS.saddr[family], ADDRESS_FIELDS.daddr[family])
  return [rule([network(family), isOwn], snat(gatewayAddress(transit, family)))]
}

/**
 * Marks replies so that they are routed back by the transit: the replies of services' members, and the host's own ICMP
 * errors and resets.
 */
function markReplies(transit: TransitState, family: Family): FirewallRule[] {
  return [rule([IS_REPLY, originalDaddr(pairSubnet(transit, family))], markFor(transit))]
}

function markFor(transit: TransitState): Action {
  const { text, netlink } = setMark(transitMark(transit))
  return { text: `${text} accept`, netlink: () => [...netlink!(), ...nft.verdict(nft.NF_ACCEPT)] }
}

const STRANGERS = [
  rule([FROM_TRANSIT], DROP),
  ...FAMILIES.map((family) => rule([daddr(TRANSIT_RANGES[family]), not(iif("lo"))], DROP)),
]

/** A published port or range with the chains that choose a node and a local member. A chain without targets is null. */
export interface PortJumps {
  port: ServicePortState
  toNodes: string | null
  toMembers: string | null
}

/**
 * Returns the base chains that do for ranges what `balance`, `balance-own` and `no-node` do for single ports. A range is
 * matched by rules, because writing an element for each of many thousand ports would stall the daemon.
 */
export function rangeChains(ranges: readonly PortJumps[]): Chain[] {
  if (ranges.length === 0) return []
  const arrivals = ranges.flatMap(({ port, toMembers }) =>
    toMembers ? rule([iif(port.device), network(port.family), toTransitPorts(port)], jump(toMembers)) : [],
  )
  const entries = [
    rule([not(TO_THIS_HOST)], ACCEPT),
    ...ranges.flatMap(({ port, toNodes }) => (toNodes ? openParts(port).map((part) => rule(part, jump(toNodes))) : [])),
  ]
  const fromOthers = [...arrivals, TO_IPV4_LOOPBACK, ...entries]
  const refused = [
    rule([ctState("ESTABLISHED")], ACCEPT),
    ...ranges.flatMap(({ port }) => openParts(port).flatMap((part) => refusals(part, [port.protocol]))),
  ]
  const { dnat, filter } = PRIORITIES
  return [
    { name: "ranges", type: "nat", hook: "prerouting", priority: dnat, rules: fromOthers },
    { name: "ranges-own", type: "nat", hook: "output", priority: dnat, rules: [ON_IPV6_LOOPBACK, ...entries] },
    { name: "ranges-no-node", hook: "input", priority: filter, rules: [ON_IPV6_LOOPBACK, ...refused] },
  ]
}

function toTransitPorts({ protocol, transitPort, count }: LimitedEntry["transitPorts"][number]): Match {
  return dport(protocol, transitPort, transitPort + count - 1)
}

/** Returns the matches for each part of a range between the ports that programs of the host have. */
function openParts({
  family,
  protocol,
  address,
  hostPort,
  count,
  isOpen,
  takenPorts = [],
}: ServicePortState): Match[][] {
  if (!isOpen) return []
  const toAddress = address === null ? network(family) : daddr(address)
  const parts: Match[][] = []
  let first = hostPort
  for (const end of [...takenPorts, hostPort + count]) {
    if (first < end) parts.push([toAddress, dport(protocol, first, end - 1)])
    first = end + 1
  }
  return parts
}

function entryRules(family: Family): FirewallRule[] {
  return [
    rule([], jumpBy(`address-entries${family}`, family, [ADDRESS_FIELDS.daddr[family], ...PORT])),
    rule([], jumpBy(`entries${family}`, family, PORT)),
  ]
}

/**
 * Refuses packets to a published port that reach the host's own stack, since they have found no member of the service.
 */
function untranslated(family: Family): FirewallRule[] {
  const byAddress = memberOf(`address-ports${family}`, ADDRESS_FIELDS.daddr[family], ...PORT)
  return [byAddress, memberOf(`ports${family}`, ...PORT)].flatMap((port) => refusals([network(family), port]))
}

/**
 * Rejects new connections and silently drops invalid packets. A packet outside TCP's window is not translated, and a
 * reset for it would end its connection.
 */
function refusals(matches: readonly Match[], protocols: readonly ("tcp" | "udp")[] = ["tcp", "udp"]): FirewallRule[] {
  const rejections = { tcp: REJECT_TCP, udp: REJECT_UDP }
  return [
    ...protocols.map((protocol) => rule([ctState("NEW"), l4proto(protocol), ...matches], rejections[protocol])),
    rule([ctState("INVALID"), ...matches], DROP),
  ]
}

/**
 * Applies source NAT only to clients that the node with the service's member would not answer over the transit network.
 */
function sourceRules(transit: TransitState, family: Family): FirewallRule[] {
  const source = ADDRESS_FIELDS.saddr[family]
  const clients = [FROM_THIS_HOST, memberOf(`nodes${family}`, source), memberOf("bridges", { meta: "iifname" })]
  const toPair = daddr(pairSubnet(transit, family))
  const unchanged = { text: "snat to its own address", netlink: () => nft.snatToField(source, family) }
  return [
    ...clients.map((client) => rule([toPair, client], snat(gatewayAddress(transit, family)))),
    // Other clients are translated to their own address. Otherwise another program's masquerading would choose an
    // address of this node, to which no reply is routed.
    rule([daddr(pairAddress(transit, family, transit.number, transit.number))], unchanged),
  ]
}

/** Clamps TCP's MSS to the transit's MTU, for clients that receive no ICMP errors. */
function mssRules({ device, mtu }: TransitState, family: Family): FirewallRule[] {
  return [rule([oif(device), network(family), TCP_SYN], clampMss(mtu, family))]
}

/**
 * Keeps the transits' packets on their devices. If its device is missing, a secure transit's packets would otherwise
 * leave unencrypted by the default route.
 */
const CONTAINMENT = [
  rule([TO_TRANSIT, ctState("DNAT")], ACCEPT),
  rule([TO_TRANSIT, IS_REPLY], ACCEPT),
  rule([TO_TRANSIT], DROP),
  ...FAMILIES.flatMap((family) => [daddr, saddr].map((address) => rule([address(PAIR_RANGES[family])], DROP))),
]
