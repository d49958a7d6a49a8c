/**
 * Sets up the router namespace of routes that go through a node. It forwards from the network to the routes'
 * destinations and refuses all else, whatever routes a workload gives itself:
 *
 *     network -- eth0   eth1 -- egress bridge, with source NAT
 *                       lan0 -- a LAN, with `--device`
 */
import { familyOf, parseSubnet } from "../../model/addresses/ip.ts"
import {
  EGRESS_DEVICE,
  LAN_DEVICE,
  OVERLAY_DEVICE,
  type RouterNamespaceState,
} from "../../model/routing/router-namespace.ts"
import { AZURE_PLATFORM } from "../../model/rules/outside.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { setPayload } from "../../netlink/nft-rules.ts"
import {
  ADDRESS_FIELDS,
  CHECKSUM_OFFSETS,
  ctState,
  daddr,
  dport,
  ICMP,
  icmpType,
  iif,
  network,
  oif,
  saddr,
} from "../firewall/matches.ts"
import { ACCEPT, DROP, type FirewallRule, type Match, MASQUERADE, REJECT_UNREACHABLE, rule } from "../firewall/rule.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { ensureLan } from "./lan-device.ts"
import { ensureObjects, sysctlObject, tableObject } from "../namespaces/objects.ts"
import { CONTACT_SETS, contactRules, ROUTER_TABLE } from "./router-contacts.ts"
import { mayWritePayload } from "../tables/payload-writes.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/**
 * The ICMP rate limits, which are switched off. With the default of one error a second, most refused connections would
 * wait for their next SYN.
 */
const ICMP_RATE_KEYS = { 4: "net.ipv4.icmp_ratelimit", 6: "net.ipv6.icmp.ratelimit" } as const

export function ensureRouterNamespace(state: RouterNamespaceState): string[] {
  const { ns, families } = state
  const sysctls = families.flatMap((family) => [
    sysctlObject(ns, ICMP_RATE_KEYS[family], "0"),
    sysctlObject(ns, FORWARDING_KEYS[family], "1"),
  ])
  return [...ensureObjects([tableObject(ns, filterTable(state)), ...sysctls]), ...ensureLan(ns, state.lan)]
}

function filterTable({ families, translated, refused, notOutside, lan }: RouterNamespaceState): Table {
  const narrowestFirst = [...translated, ...refused].sort((a, b) => parseSubnet(b).prefix - parseSubnet(a).prefix)
  const fromOverlay = iif(OVERLAY_DEVICE)
  const toOverlay = oif(OVERLAY_DEVICE)
  const leaving = (...matches: Match[]) => [fromOverlay, oif(EGRESS_DEVICE), ...matches]
  const verdictOn = (prefix: string) =>
    rule(leaving(destination(prefix)), refused.includes(prefix) ? REJECT_UNREACHABLE : ACCEPT)
  const toPlatform = AZURE_PLATFORM.tcpPorts.map((port) => leaving(daddr(AZURE_PLATFORM.address), dport("tcp", port)))
  const closedToDefault = [...notOutside.map((prefix) => leaving(daddr(prefix))), ...toPlatform]
  const forward = [
    ...(mayWritePayload() ? [errorsFromDestination()] : []),
    ...contactRules(families),
    // The router's bridge port may only send from the routes' destinations, so the replies need no test of their
    // source.
    rule([iif(EGRESS_DEVICE), toOverlay, ctState("ESTABLISHED", "RELATED")], ACCEPT),
    ...narrowestFirst.filter((prefix) => !isEverything(prefix)).map(verdictOn),
    ...closedToDefault.map((matches) => rule(matches, REJECT_UNREACHABLE)),
    ...narrowestFirst.filter(isEverything).map(verdictOn),
    ...(lan?.prefixes ?? []).flatMap((prefix) => [
      rule([fromOverlay, oif(LAN_DEVICE), daddr(prefix)], ACCEPT),
      rule([iif(LAN_DEVICE), toOverlay, saddr(prefix)], ACCEPT),
    ]),
    rule([fromOverlay], REJECT_UNREACHABLE),
    rule([], DROP),
  ]
  const outward = [rule([oif(EGRESS_DEVICE)], MASQUERADE)]
  return {
    family: "inet",
    name: ROUTER_TABLE,
    expiringSets: CONTACT_SETS,
    chains: [
      chainAt("forward", IP_PRIORITY.filter, forward),
      { name: "outward", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: outward },
    ],
  }
}

/**
 * Gives ICMP "unreachable" errors the connection's destination as their source. "Fragmentation needed" comes from the
 * host or a router on the path, whose address a workload routes by another interface or not at all, so the workload's
 * reverse path filter would drop the error.
 */
function errorsFromDestination(): FirewallRule {
  const netlink = () => setPayload(ADDRESS_FIELDS.saddr[4], { ct: "daddr4" }, { checksum: CHECKSUM_OFFSETS.ipv4 })
  const isError = [iif(EGRESS_DEVICE), icmpType(4, ICMP[4].unreachable), ctState("RELATED")]
  return rule(isError, { text: "ip saddr set ct original ip daddr", netlink })
}

function destination(prefix: string): Match {
  return isEverything(prefix) ? network(familyOf(prefix)) : daddr(prefix)
}

function isEverything(prefix: string): boolean {
  return prefix.endsWith("/0")
}
