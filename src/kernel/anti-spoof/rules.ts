/**
 * The rules of the table `bridge ovl`: a workload's port passes frames with its own MAC and addresses only, and the
 * node's end of the bridge answers ARP, echo requests and DNS only. Pure: rules as values.
 */
import { parseIp } from "../../model/addresses/ip.ts"
import { type AntiSpoofPort, type AntiSpoofState, BRIDGE_NAME, VXLAN_NAME } from "../../model/dataplane.ts"
import { deviceNameBytes, type NftChain, type NftField, type NftMatch, type NftRule } from "../../netlink/nft-rules.ts"
import type { NftSetKey } from "../../netlink/nft-sets.ts"

export type SetName = "ports" | "macs" | "ipv4" | "ipv6"

export const SETS: Readonly<Record<SetName, NftSetKey>> = {
  ports: ["ifname"],
  macs: ["ifname", "ether_addr"],
  ipv4: ["ifname", "ether_addr", "ipv4_addr"],
  ipv6: ["ifname", "ether_addr", "ipv6_addr"],
}

const IIFNAME: NftField = { meta: "iifname" }
const OIFNAME: NftField = { meta: "oifname" }
/** For a frame with a VLAN tag, this is the type of the tag; `meta protocol` would be that of the packet behind it. */
const ETHER_TYPE: NftField = { base: "link", offset: 12, bytes: 2 }
const ETHER_SOURCE: NftField = { base: "link", offset: 6, bytes: 6 }
const IPV4_SOURCE: NftField = { base: "network", offset: 12, bytes: 4 }
const IPV4_TARGET: NftField = { base: "network", offset: 16, bytes: 4 }
const IPV6_SOURCE: NftField = { base: "network", offset: 8, bytes: 16 }
const IPV6_TARGET: NftField = { base: "network", offset: 24, bytes: 16 }
/** RFC 826: address types and lengths, then the sender's MAC and address. */
const ARP_FORM: NftField = { base: "network", offset: 0, bytes: 6 }
const ARP_MAC: NftField = { base: "network", offset: 8, bytes: 6 }
const ARP_SOURCE: NftField = { base: "network", offset: 14, bytes: 4 }
const PORT_TARGET: NftField = { base: "transport", offset: 2, bytes: 2 }
const ICMP_TYPE: NftField = { base: "transport", offset: 0, bytes: 1 }
/** RFC 4861, 4.4: the address that a neighbour advertisement is about. */
const ND_TARGET: NftField = { base: "transport", offset: 8, bytes: 16 }

const hex = (digits: string) => Buffer.from(digits, "hex")
const equals = (field: NftField, digits: string): NftMatch => ({ field, is: true, value: hex(digits) })
const isNot = (field: NftField, digits: string): NftMatch => ({ field, is: false, value: hex(digits) })
const missing = (set: SetName, ...fields: NftField[]): NftMatch => ({ fields, in: false, set })
const within = (set: SetName, ...fields: NftField[]): NftMatch => ({ fields, in: true, set })
const protocol = (digits: string) => equals(ETHER_TYPE, digits)
const l4 = (digits: string) => equals({ meta: "l4proto" }, digits)
const rule = (line: string, verdict: NftRule["verdict"], ...matches: NftMatch[]): NftRule => ({
  line: `${line} ${verdict}`,
  matches,
  verdict,
})

const ARP = protocol("0806")
const IPV4 = protocol("0800")
const IPV6 = protocol("86dd")
const ICMPV6 = l4("3a")
const NO_IPV6 = "00".repeat(16)

/** Drops frames with a MAC or an address that is not the port's own; VLAN tags would hide them. */
const OWN_ADDRESSES: readonly NftRule[] = [
  // Nearly all frames match this rule, so it is the first.
  rule(
    "ether type ip iifname . ether saddr . ip saddr @ipv4",
    "accept",
    IPV4,
    within("ipv4", IIFNAME, ETHER_SOURCE, IPV4_SOURCE),
  ),
  rule("iifname . ether saddr != @macs", "drop", missing("macs", IIFNAME, ETHER_SOURCE)),
  rule("ether type 8021q", "drop", protocol("8100")),
  rule("ether type 8021ad", "drop", protocol("88a8")),
  rule("arp htype != 1 ptype != ip", "drop", ARP, isNot(ARP_FORM, "000108000604")),
  rule("arp saddr ether != own", "drop", ARP, missing("macs", IIFNAME, ARP_MAC)),
  // An ARP probe (RFC 5227): it changes no neighbour table.
  rule("arp saddr ip 0.0.0.0", "accept", ARP, equals(ARP_SOURCE, "00000000")),
  rule("iifname . arp saddr != @ipv4", "drop", ARP, missing("ipv4", IIFNAME, ARP_MAC, ARP_SOURCE)),
  rule(
    "ip saddr 0.0.0.0 udp dport 67",
    "accept",
    IPV4,
    equals(IPV4_SOURCE, "00000000"),
    l4("11"),
    equals(PORT_TARGET, "0043"),
  ),
  rule("ip, of another", "drop", IPV4),
  rule("icmpv6 nd-router-advert", "drop", IPV6, ICMPV6, equals(ICMP_TYPE, "86")),
  rule("icmpv6 nd-redirect", "drop", IPV6, ICMPV6, equals(ICMP_TYPE, "89")),
  rule(
    "icmpv6 nd-neighbor-advert taddr != @ipv6",
    "drop",
    IPV6,
    ICMPV6,
    equals(ICMP_TYPE, "88"),
    missing("ipv6", IIFNAME, ETHER_SOURCE, ND_TARGET),
  ),
  rule(
    "ip6 saddr :: nd-neighbor-solicit",
    "accept",
    IPV6,
    equals(IPV6_SOURCE, NO_IPV6),
    ICMPV6,
    equals(ICMP_TYPE, "87"),
  ),
  rule(
    "ip6 saddr :: mld2-listener-report",
    "accept",
    IPV6,
    equals(IPV6_SOURCE, NO_IPV6),
    ICMPV6,
    equals(ICMP_TYPE, "8f"),
  ),
  rule("iifname . ip6 saddr != @ipv6", "drop", IPV6, missing("ipv6", IIFNAME, ETHER_SOURCE, IPV6_SOURCE)),
]

export function antiSpoofChains(state: AntiSpoofState): NftChain[] {
  if (state.place === "egress") return egressChains(state.ipv6Filtered ?? false)
  const foreign = [
    rule(`iifname ${VXLAN_NAME}`, "accept", equals(IIFNAME, deviceNameBytes(VXLAN_NAME).toString("hex"))),
    ...OWN_ADDRESSES,
  ]
  return [
    { name: "spoofing", hook: "prerouting", rules: state.allowSpoof ? [] : foreign },
    { name: "host", hook: "input", rules: hostRules(state.gateways) },
  ]
}

/** What may reach the gateway addresses: ARP and neighbour discovery, echo requests, DNS. */
function hostRules(gateways: readonly string[]): NftRule[] {
  const rules = [rule("arp", "accept", ARP)]
  for (const gateway of gateways) {
    const ip = parseIp(gateway)
    if (ip === null) continue
    const [kind, target, digits] =
      ip.family === 4 ? ([IPV4, IPV4_TARGET, 8] as const) : ([IPV6, IPV6_TARGET, 32] as const)
    const to = equals(target, ip.value.toString(16).padStart(digits, "0"))
    const echo = ip.family === 4 ? [l4("01"), equals(ICMP_TYPE, "08")] : [ICMPV6, equals(ICMP_TYPE, "80")]
    rules.push(
      rule(`daddr ${gateway} udp dport 53`, "accept", kind, to, l4("11"), equals(PORT_TARGET, "0035")),
      rule(`daddr ${gateway} tcp dport 53`, "accept", kind, to, l4("06"), equals(PORT_TARGET, "0035")),
      rule(`daddr ${gateway} echo-request`, "accept", kind, to, ...echo),
    )
  }
  if (gateways.some((gateway) => gateway.includes(":"))) {
    rules.push(
      rule("icmpv6 nd-neighbor-solicit", "accept", IPV6, ICMPV6, equals(ICMP_TYPE, "87")),
      rule("icmpv6 nd-neighbor-advert", "accept", IPV6, ICMPV6, equals(ICMP_TYPE, "88")),
    )
  }
  return [...rules, rule(`to ${BRIDGE_NAME}`, "drop")]
}

/**
 * Between two ports of the egress bridge only packets pass that the host's own rules filter as well, whatever the
 * ports' flags are: IPv4, and IPv6 with `ipv6` (bridge-nf-call-ip6tables is on).
 */
function egressChains(ipv6: boolean): NftChain[] {
  const others = rule("iifname != @ports", "accept", missing("ports", IIFNAME))
  const both = [within("ports", IIFNAME), within("ports", OIFNAME)]
  const notIp = [isNot(ETHER_TYPE, "0800"), ...(ipv6 ? [isNot(ETHER_TYPE, "86dd")] : [])]
  const isolation = rule(`iifname @ports oifname @ports not ip${ipv6 ? ", not ip6" : ""}`, "drop", ...both, ...notIp)
  return [
    { name: "spoofing", hook: "prerouting", rules: [others, ...OWN_ADDRESSES] },
    { name: "apart", hook: "forward", rules: [isolation] },
  ]
}

/** The set elements of a port. */
export function elementsOf(port: AntiSpoofPort): [SetName, Buffer][] {
  const name = deviceNameBytes(port.device)
  const mac = Buffer.concat([hex(port.mac.replaceAll(":", "")), Buffer.alloc(2)])
  const elements: [SetName, Buffer][] = [
    ["ports", name],
    ["macs", Buffer.concat([name, mac])],
  ]
  for (const address of port.addresses) {
    const ip = parseIp(address)
    if (ip === null) continue
    const value = hex(ip.value.toString(16).padStart(ip.family === 4 ? 8 : 32, "0"))
    elements.push([ip.family === 4 ? "ipv4" : "ipv6", Buffer.concat([name, mac, value])])
  }
  return elements
}
