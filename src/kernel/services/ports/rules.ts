/**
 * The base chains of the host's table `inet ovl-ingress`. They change only with the transits, and with the first
 * and the last limited node on one. Pure.
 */
import type { Family } from "../../../model/addresses/ip.ts"
import type { IngressState, TransitState } from "../../../model/services/ingress.ts"
import {
  gatewayAddress,
  PAIR_RANGES,
  pairAddress,
  pairSubnet,
  TRANSIT_DEVICE_PREFIX,
  TRANSIT_RANGES,
} from "../../../model/services/transit.ts"
import * as nft from "../../../netlink/nft-rules.ts"
import { IP_HEADER_BYTES } from "../../../packets/fields.ts"
import {
  ADDRESS_FIELDS,
  ctState,
  daddr,
  DESTINATION_PORT,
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
  jumpBy,
  type Match,
  REJECT_TCP,
  REJECT_UDP,
  type FirewallRule,
  rule,
  setMark,
  snat,
} from "../../firewall/rule.ts"

const FAMILIES = [4, 6] as const
const TCP_HEADER_BYTES = 20
export const FROM_TRANSIT = iif({ prefix: TRANSIT_DEVICE_PREFIX })
export const TO_TRANSIT = oif({ prefix: TRANSIT_DEVICE_PREFIX })
const PORT = [{ meta: "l4proto" }, DESTINATION_PORT] as const
/** After conntrack and the table `mangle`; ahead of the NAT and filter rules of others; after source NAT. */
const PRIORITIES = { mark: -140, dnat: -102, filter: -10, snat: 99, last: 150 }

/** Without transits it has no chains. */
export function baseTable({ transits, limited }: Pick<IngressState, "transits" | "limited">): Table {
  const sets: Record<string, nft.SetKey> = { bridges: ["ifname"] }
  const maps: Record<string, nft.MapType> = {}
  const port = ["inet_proto", "inet_service"] as const
  for (const family of FAMILIES) {
    const address = `ipv${family}_addr` as const
    sets[`nodes${family}`] = [address]
    sets[`ports${family}`] = port
    sets[`address-ports${family}`] = [address, ...port]
    maps[`entries${family}`] = { key: port, value: ["verdict"] }
    maps[`address-entries${family}`] = { key: [address, ...port], value: ["verdict"] }
    maps[`slots${family}`] = { key: ["ifname", ...port], value: ["verdict"] }
    maps[`targets${family}`] = { key: ["mark"], value: [address, "inet_service"] }
    if (!limited) continue
    sets[`limited${family}`] = [address]
    sets[`limited-slots${family}`] = [address, ...port]
    sets[`limited-nodes${family}`] = [address, address]
  }
  const chains = transits.length > 0 ? baseChains(transits, limited !== undefined) : []
  return { family: "inet", name: "ovl-ingress", sets, maps, chains }
}

function baseChains(transits: readonly TransitState[], hasLimited: boolean): Chain[] {
  const each = (rulesOf: (transit: TransitState, family: Family) => FirewallRule[]) =>
    transits.flatMap((transit) => transit.families.flatMap((family) => rulesOf(transit, family)))
  const forLimited = (rulesOf: Parameters<typeof each>[0]) =>
    each((transit, family) => (hasLimited && transit.secure ? rulesOf(transit, family) : []))
  const families = FAMILIES.filter((family) => transits.some((transit) => transit.families.includes(family)))
  const entries = [rule([not(TO_THIS_HOST)], ACCEPT), ...families.flatMap(entryRules)]
  const arrivals = [
    ...families.map((family) => rule([FROM_TRANSIT], jumpBy(`slots${family}`, family, [{ meta: "iifname" }, ...PORT]))),
    rule([daddr("127.0.0.0/8")], ACCEPT),
  ]
  const { mark, dnat, filter, snat, last } = PRIORITIES
  const toNowhere = refusals([FROM_TRANSIT, TO_TRANSIT])
  const admit = [...forLimited(limitedRules), ...each(admissions), ...STRANGERS]
  const sources = [...each(sourceRules), ...forLimited(limitedSourceRules)]
  return [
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

/** The marks of the chain `admit` alone, by which open connections are routed while the table is missing. */
export function transitMarkChain(transits: readonly TransitState[]): Chain {
  const rules = transits.flatMap((transit) => transit.families.flatMap((family) => admissions(transit, family)))
  return { name: "marks", hook: "prerouting", priority: PRIORITIES.mark + 1, rules }
}

/** The daemon listens there. */
const ON_IPV6_LOOPBACK = rule([daddr("::1")], ACCEPT)

/** From a transit come only requests for a transit port and their replies. */
function admissions(transit: TransitState, family: Family): FirewallRule[] {
  const [pairs, from] = [pairSubnet(transit, family), iif(transit.device)]
  return [
    rule([from, daddr(pairs)], markFor(transit)),
    rule([from, saddr(pairs), IS_REPLY], ACCEPT),
    ...markReplies(transit, family),
  ]
}

/**
 * The tunnel's filter has checked that a limited node's packets have its own pair as source or destination. It may ask for
 * its tenants' transit ports and the probe's only, and in the name of no client for which the reply would go elsewhere.
 */
function limitedRules(transit: TransitState, family: Family): FirewallRule[] {
  const [from, destination] = [iif(transit.device), ADDRESS_FIELDS.daddr[family]]
  const request = [from, network(family), memberOf(`limited${family}`, destination)]
  return [
    rule([from, saddr(PAIR_RANGES[family]), daddr(PAIR_RANGES[family])], DROP),
    rule([...request, FROM_THIS_HOST], DROP),
    rule([...request, memberOf(`limited-slots${family}`, destination, ...PORT)], markFor(transit)),
    rule([...request, not(ctState("RELATED"))], DROP),
  ]
}

/** The addresses that a limited node reports count only for connections to that node. */
function limitedSourceRules(transit: TransitState, family: Family): FirewallRule[] {
  const isOwn = memberOf(`limited-nodes${family}`, ADDRESS_FIELDS.saddr[family], ADDRESS_FIELDS.daddr[family])
  return [rule([network(family), isOwn], snat(gatewayAddress(transit, family)))]
}

/** Those of members, and the host's own ICMP errors and resets. */
function markReplies(transit: TransitState, family: Family): FirewallRule[] {
  return [rule([IS_REPLY, originalDaddr(pairSubnet(transit, family))], markFor(transit))]
}

function markFor({ table }: TransitState): Action {
  const { text, netlink } = setMark(table)
  return { text: `${text} accept`, netlink: () => [...netlink!(), ...nft.verdict(nft.NF_ACCEPT)] }
}

const STRANGERS = [
  rule([FROM_TRANSIT], DROP),
  ...FAMILIES.map((family) => rule([daddr(TRANSIT_RANGES[family]), not(iif("lo"))], DROP)),
]

function entryRules(family: Family): FirewallRule[] {
  return [
    rule([], jumpBy(`address-entries${family}`, family, [ADDRESS_FIELDS.daddr[family], ...PORT])),
    rule([], jumpBy(`entries${family}`, family, PORT)),
  ]
}

/** A packet of a published port that reaches the host's own stack has found no member. */
function untranslated(family: Family): FirewallRule[] {
  const byAddress = memberOf(`address-ports${family}`, ADDRESS_FIELDS.daddr[family], ...PORT)
  return [byAddress, memberOf(`ports${family}`, ...PORT)].flatMap((port) => refusals([network(family), port]))
}

/** A packet outside of TCP's window is not translated. A reset for it would end its connection. */
function refusals(matches: readonly Match[]): FirewallRule[] {
  return [
    rule([ctState("NEW"), l4proto("tcp"), ...matches], REJECT_TCP),
    rule([ctState("NEW"), l4proto("udp"), ...matches], REJECT_UDP),
    rule([ctState("INVALID"), ...matches], DROP),
  ]
}

/** Source NAT only for clients that the member's node would not answer by the transit. */
function sourceRules(transit: TransitState, family: Family): FirewallRule[] {
  const source = ADDRESS_FIELDS.saddr[family]
  const clients = [FROM_THIS_HOST, memberOf(`nodes${family}`, source), memberOf("bridges", { meta: "iifname" })]
  const toPair = daddr(pairSubnet(transit, family))
  const unchanged = { text: "snat to its own address", netlink: () => nft.snatToField(source, family) }
  return [
    ...clients.map((client) => rule([toPair, client], snat(gatewayAddress(transit, family)))),
    // Another program's masquerading would choose an address of this node, to which no reply is routed.
    rule([daddr(pairAddress(transit, family, transit.number, transit.number))], unchanged),
  ]
}

/** For clients that receive no ICMP errors. */
function mssRules({ device, mtu }: TransitState, family: Family): FirewallRule[] {
  return [rule([oif(device), network(family), TCP_SYN], clampMss(mtu - IP_HEADER_BYTES[family] - TCP_HEADER_BYTES))]
}

/** Without its device, the packets of a secure network would leave by the default route, in plain. */
const CONTAINMENT = [
  rule([TO_TRANSIT, ctState("DNAT")], ACCEPT),
  rule([TO_TRANSIT, IS_REPLY], ACCEPT),
  rule([TO_TRANSIT], DROP),
  ...FAMILIES.flatMap((family) => [daddr, saddr].map((address) => rule([address(PAIR_RANGES[family])], DROP))),
]
