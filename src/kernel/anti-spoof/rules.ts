/**
 * Builds the rules of the table `bridge ovl`, without I/O. A workload's port passes only frames with its own MAC and
 * addresses, and the node's end of the bridge gets only what `hostRules` lists.
 */
import { type Family, familyOf, ipBytes, parseIp, parseSubnet, subnetContainsSubnet } from "../../model/addresses/ip.ts"
import { BRIDGE_NAME, RESPONDER_NAME, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { AntiSpoofPort, AntiSpoofState, RouterPort } from "../../model/kernel/firewall.ts"
import { deviceNameBytes, type Field } from "../../netlink/nft-rules.ts"
import type { SetKey } from "../../netlink/nft-sets.ts"
import {
  ADDRESS_FIELDS,
  ARP_SOURCE,
  arpSaddr,
  daddr,
  dport,
  ETHER_DESTINATION,
  ETHER_SOURCE,
  etherType,
  ICMP,
  icmpType,
  iif,
  memberOf,
  network,
  not,
  oif,
  payload,
  saddr,
  TO_GROUP,
  TCP_ANSWER,
} from "../firewall/matches.ts"
import type { Chain } from "../tables/table.ts"
import { ACCEPT, DROP, type Match, type FirewallRule, rule } from "../firewall/rule.ts"
import { DROP_FOREIGN } from "../firewall/vxlan-filter.ts"
import { ETHERTYPE, FAMILIES } from "../../packets/fields.ts"
import { type Contents, newContents, setOf } from "../tables/contents.ts"
import { CONSUL_PORT } from "../../model/networks/consul-mode.ts"
import { PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-changes.ts"
import { SHARED_RANGES } from "../../model/rules/open-part.ts"

type OverlayState = Extract<AntiSpoofState, { place: "overlay" }>
type SetName = "ports" | "macs" | "ipv4" | "ipv6" | "routers" | "hairpins"

export const PORT_SETS: Readonly<Record<string, SetKey>> = {
  ports: ["ifname"],
  macs: ["ifname", "ether_addr"],
  ipv4: ["ifname", "ether_addr", "ipv4_addr"],
  ipv6: ["ifname", "ether_addr", "raw64", "raw64"],
}

export function setsOf(state: AntiSpoofState): Readonly<Record<string, SetKey>> {
  if (state.place === "egress") return PORT_SETS
  const { hasRouter, hasServices } = state
  return {
    ...PORT_SETS,
    ...(hasRouter && { routers: ["ifname"] }),
    ...(hasServices && { hairpins: ["ifname", "ifname"] }),
  }
}

const IIFNAME: Field = { meta: "iifname" }
const OIFNAME: Field = { meta: "oifname" }
const SOURCE = ADDRESS_FIELDS.saddr
/** An ARP packet begins with the address types and lengths, followed by the sender's MAC and address (RFC 826). */
const ARP_FOR_IPV4 = payload("network", 0, [0, 1, 8, 0, 6, 4])
const ARP_MAC: Field = { base: "network", offset: 8, bytes: 6 }
const ARP_REQUEST = payload("network", 6, [0, 1])
/** The target address of a neighbour advertisement, which is the address that it is about (RFC 4861, 4.4). */
const ND_TARGET = { base: "transport", offset: 8 } as const
const IPV6_SOURCE = { base: "network", offset: 8 } as const

/**
 * Returns an IPv6 address as two fields. Only some versions of `nft` know that `ND_TARGET` is an address, and none loads
 * a saved rule whose field has another type than its set.
 */
function halves({ base, offset }: typeof ND_TARGET | typeof IPV6_SOURCE): Field[] {
  return [0, 8].map((half) => ({ base, offset: offset + half, bytes: 8 }))
}

const ARP = network("arp")
const ND_SOLICIT = icmpType(6, ICMP[6].neighbourSolicit)
const ND_ADVERT = icmpType(6, ICMP[6].neighbourAdvert)
/**
 * Matches the TCP ports from which health checks connect: net.ipv4.ip_local_port_range of a new namespace, for both
 * families (net/ipv4/af_inet.c).
 */
const LOCAL_PORTS = dport("tcp", 32_768, 60_999)

const accept = (comment: string, ...matches: Match[]) => rule(matches, ACCEPT, `${comment} accept`)
const drop = (comment: string, ...matches: Match[]) => rule(matches, DROP, `${comment} drop`)
/**
 * Matches if the set pairs the frame's input port with the values of `fields`, which means that the port may use them.
 */
const own = (set: SetName, ...fields: Field[]) => memberOf(set, IIFNAME, ...fields)

/**
 * Drops frames with a MAC or an address that is not the port's own, and frames with a VLAN tag, which would hide the
 * addresses.
 */
const ownAddresses = (routers: readonly RouterPort[] = []): FirewallRule[] => [
  // Nearly all frames match this rule, so it is the first.
  accept("ether type ip iifname . ether saddr . ip saddr @ipv4", network(4), own("ipv4", ETHER_SOURCE, SOURCE[4])),
  drop("iifname . ether saddr != @macs", not(own("macs", ETHER_SOURCE))),
  drop("ether type 8021q", etherType(0x8100)),
  drop("ether type 8021ad", etherType(0x88a8)),
  drop("arp htype != 1 ptype != ip", ARP, not(ARP_FOR_IPV4)),
  drop("arp saddr ether != own", ARP, not(own("macs", ARP_MAC))),
  // An ARP probe (RFC 5227) is accepted, because it changes no neighbour table.
  accept("arp saddr ip 0.0.0.0", ARP, payload("network", ARP_SOURCE.offset, [0, 0, 0, 0])),
  ...routers.flatMap(routerArpRules),
  drop("iifname . arp saddr != @ipv4", ARP, not(own("ipv4", ARP_MAC, ARP_SOURCE))),
  rule([saddr("0.0.0.0"), dport("udp", 67)], ACCEPT),
  ...routers.flatMap((port) => routerRules(port, 4)),
  drop("ip, of another", network(4)),
  drop("icmpv6 nd-router-advert", icmpType(6, ICMP[6].routerAdvert)),
  drop("icmpv6 nd-redirect", icmpType(6, ICMP[6].redirect)),
  drop(
    "icmpv6 nd-neighbor-advert taddr halves != @ipv6",
    ND_ADVERT,
    not(own("ipv6", ETHER_SOURCE, ...halves(ND_TARGET))),
  ),
  accept("ip6 saddr :: nd-neighbor-solicit", saddr("::"), ND_SOLICIT),
  accept("ip6 saddr :: mld2-listener-report", saddr("::"), icmpType(6, ICMP[6].listenerReport)),
  ...routers.flatMap((port) => routerRules(port, 6)),
  drop("iifname . ip6 saddr halves != @ipv6", network(6), not(own("ipv6", ETHER_SOURCE, ...halves(IPV6_SOURCE)))),
]

/**
 * The ICMP types destination unreachable, time exceeded and parameter problem, and in IPv6 also packet too big (RFC
 * 792, RFC 4443).
 */
const ICMP_ERRORS = { 4: [3, 11, 12], 6: [1, 2, 3, 4] } as const
/** The link-local ranges. A network's endpoints may have such addresses besides those of its subnets. */
const LINK_LOCAL = { 4: "169.254.0.0/16", 6: "fe80::/10" } as const

/**
 * Accepts packets from a router's port whose source is in the destinations of its routes. ICMP errors are also accepted
 * from outside those destinations, because any router on the path may send one.
 */
function routerRules({ device, sources, except }: RouterPort, family: Family): FirewallRule[] {
  const own = sources.filter((each) => familyOf(each) === family)
  const from = (source: string | null) => [
    iif(device),
    ...memberPrefixes(except, source, family).map((prefix) => not(saddr(prefix))),
  ]
  return [
    ...own.map((source) => accept(`router ${device} saddr ${source}`, ...from(source), saddr(source))),
    ...(own.length > 0 ? ICMP_ERRORS[family] : []).map((type) =>
      accept(`router ${device} icmp${family} type ${type}`, ...from(null), icmpType(family, type)),
    ),
  ]
}

/**
 * Accepts a router's ARP requests from the destinations of its routes. Linux asks with the source address of the waiting
 * packet if that address is its own, on whichever interface (`arp_announce` in ip-sysctl.rst).
 */
function routerArpRules({ device, sources, except }: RouterPort): FirewallRule[] {
  return sources
    .filter((source) => familyOf(source) === 4)
    .map((source) => {
      const noMember = memberPrefixes(except, source, 4).map((prefix) => not(arpSaddr(prefix)))
      return accept(
        `router ${device} arp request saddr ${source}`,
        ARP,
        iif(device),
        ARP_REQUEST,
        ...noMember,
        arpSaddr(source),
      )
    })
}

/** Returns the prefixes within `source` that a router may not send from, because the network's endpoints use them. */
function memberPrefixes(except: readonly string[], source: string | null, family: Family): string[] {
  const isLinkLocal = source !== null && subnetContainsSubnet(parseSubnet(LINK_LOCAL[family]), parseSubnet(source))
  return [...except.filter((each) => familyOf(each) === family), ...(isLinkLocal ? [] : [LINK_LOCAL[family]])]
}

/**
 * Builds the rules that let a hairpin port get back only its own connections to a service, and that let the ARP
 * responder answer only this node's endpoints.
 */
function serviceRules(isMulticast: boolean): FirewallRule[] {
  const returns = own("hairpins", OIFNAME)
  // Without multicast no port gets unknown unicast, so only group frames need the set lookup.
  if (!isMulticast) return [drop("multicast iifname . oifname @hairpins", TO_GROUP, returns)]
  return [
    drop("iifname . oifname @hairpins ether daddr != own", returns, not(own("macs", ETHER_DESTINATION))),
    rule([oif(RESPONDER_NAME), iif(VXLAN_NAME)], DROP),
  ]
}

/**
 * Builds the rules that pass packets for addresses outside the network only to routers. A network's rules judge the
 * destination address, but the bridge delivers by MAC, and Linux accepts the addresses of all its interfaces on each of
 * them. A packet that is allowed to a routed address could otherwise reach a workload that has this address elsewhere.
 */
function destinationRules({ closedSubnets = [], hasRouter, routerPorts = [] }: OverlayState): FirewallRule[] {
  return [
    ...[...closedSubnets, ...SHARED_RANGES].map((subnet) => rule([daddr(subnet)], ACCEPT)),
    ...(hasRouter ? [rule([memberOf("routers", OIFNAME)], ACCEPT)] : []),
    ...routerPorts.flatMap(({ device, sources }) => sources.map((each) => rule([oif(device), daddr(each)], ACCEPT))),
    ...FAMILIES.map((family) => rule([network(family), memberOf("ports", OIFNAME)], DROP)),
  ]
}

export function antiSpoofChains(state: AntiSpoofState): Chain[] {
  if (state.place === "egress") return egressChains(state.ipv6Filtered ?? false)
  const routers = state.hasRouter ? [rule([own("routers")], ACCEPT)] : []
  const trusted = state.hasResponder ? [VXLAN_NAME, RESPONDER_NAME] : [VXLAN_NAME]
  const foreign = [
    ...trusted.map((device) => rule([iif(device)], ACCEPT)),
    ...routers,
    ...ownAddresses(state.routerPorts),
  ]
  return [
    ...(state.hasServices ? [chain("services", "forward", serviceRules(state.hasResponder ?? false))] : []),
    ...(state.closedSubnets ? [chain("destinations", "forward", destinationRules(state))] : []),
    chain("spoofing", "prerouting", [DROP_FOREIGN, ...(state.allowSpoof ? [] : foreign)]),
    chain("host", "input", hostRules(state)),
  ]
}

function chain(name: string, hook: Chain["hook"], rules: FirewallRule[]): Chain {
  return { name, hook, priority: PRIORITY_FILTER_BRIDGED, rules }
}

/**
 * Builds the rules for what may reach the gateway addresses: ARP, neighbour discovery, echo requests, DNS, replies to
 * health checks, and Consul's API. Frames from other nodes do not reach that API, since this node cannot check
 * their source. With `routesBeyond`, the packets that the gateway routes pass too.
 */
function hostRules({ gateways, hasChecks, hasConsul, routesBeyond }: OverlayState): FirewallRule[] {
  const rules = [accept("arp", ARP)]
  for (const gateway of gateways) {
    const family = parseIp(gateway)?.family
    if (family === undefined) continue
    rules.push(
      accept(`daddr ${gateway} udp dport 53`, daddr(gateway), dport("udp", 53)),
      accept(`daddr ${gateway} tcp dport 53`, daddr(gateway), dport("tcp", 53)),
      accept(`daddr ${gateway} echo-request`, daddr(gateway), icmpType(family, ICMP[family].echo)),
    )
    if (hasChecks) rules.push(rule([daddr(gateway), LOCAL_PORTS, TCP_ANSWER], ACCEPT))
    if (hasConsul) rules.push(rule([not(iif(VXLAN_NAME)), daddr(gateway), dport("tcp", CONSUL_PORT)], ACCEPT))
  }
  if (gateways.some((gateway) => gateway.includes(":")))
    rules.push(accept("icmpv6 nd-neighbor-solicit", ND_SOLICIT), accept("icmpv6 nd-neighbor-advert", ND_ADVERT))
  if (routesBeyond)
    rules.push(
      ...[...routesBeyond, LINK_LOCAL[6]].map((subnet) => rule([daddr(subnet)], DROP)),
      // The source address chooses the egress interface, so it must be the port's own even with `--allow-spoof`.
      accept("own ip saddr", not(TO_GROUP), network(4), own("ipv4", ETHER_SOURCE, SOURCE[4])),
      accept("own ip6 saddr", not(TO_GROUP), network(6), own("ipv6", ETHER_SOURCE, ...halves(IPV6_SOURCE))),
    )
  return [...rules, drop(`to ${BRIDGE_NAME}`)]
}

/**
 * Builds the chains of the egress bridge. Whatever the ports' flags are, only packets that the host's own rules filter
 * too pass between two ports: IPv4, and IPv6 if `ipv6` is true (bridge-nf-call-ip6tables is on).
 */
function egressChains(ipv6: boolean): Chain[] {
  const both = [own("ports"), memberOf("ports", OIFNAME)]
  const notIp = [not(etherType(ETHERTYPE[4])), ...(ipv6 ? [not(etherType(ETHERTYPE[6]))] : [])]
  const isolation = drop(`iifname @ports oifname @ports not ip${ipv6 ? ", not ip6" : ""}`, ...both, ...notIp)
  return [chain("spoofing", "prerouting", listedPortRules()), chain("apart", "forward", [isolation])]
}

/** Builds the rules that bind the listed ports to their addresses, and pass the other ports of the host's bridges. */
export function listedPortRules(): FirewallRule[] {
  return [rule([not(own("ports"))], ACCEPT), ...ownAddresses()]
}

/** Returns the set elements that list a bridge's ports with their MACs and addresses. */
export function contentsOf(ports: readonly AntiSpoofPort[]): Contents {
  const contents = newContents()
  const add = (set: SetName, key: string) => setOf(contents, set).set(key, "")
  for (const port of ports) {
    const name = deviceNameBytes(port.device).toHex()
    // A part of a concatenation is padded to four bytes.
    const sender = `${name}${port.mac.replaceAll(":", "").toLowerCase()}0000`
    add("ports", name)
    add("macs", sender)
    if (port.isRouter) add("routers", name)
    if (port.isHairpin) add("hairpins", name + name)
    for (const address of port.addresses) {
      const ip = parseIp(address)
      if (ip !== null) add(`ipv${ip.family}`, sender + ipBytes(address).toHex())
    }
  }
  return contents
}
