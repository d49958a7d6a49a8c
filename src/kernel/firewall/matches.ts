/** The matches of firewall rules, named as in nft(8). A new match is one more function here. Pure. */
import { PORT_MAX } from "../../base/limits.ts"
import { assert } from "../../base/assert.ts"
import {
  ADDRESS_BITS,
  bareIp,
  type Family,
  familyOf,
  formatIp,
  ipBytes,
  lastAddress,
  parseSubnet,
} from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { keyPart } from "../../netlink/nft-elements.ts"
import {
  deviceNameBytes,
  equals,
  equalsMasked,
  type Field,
  hasAddressType,
  hasBits,
  hasSocket,
  hostOrder,
  inRange,
  inSet,
  limit,
  loadFor,
  outsideRange,
  updateSet,
} from "../../netlink/nft-rules.ts"
import { hasLength, hasReachedTime } from "../../netlink/nft-thresholds.ts"
import { type Bytes, macBytes, uint16, PROTOCOL } from "../../packets/fields.ts"
import { DESTINATION_PORT, ETHER_TYPE, hex, type Match, type Network, priorityText } from "./rule.ts"
import { type Attribute, encodeAttributes } from "../../netlink/nf-attributes.ts"

export const ADDRESS_FIELDS = {
  saddr: { 4: { base: "network", offset: 12, bytes: 4 }, 6: { base: "network", offset: 8, bytes: 16 } },
  daddr: { 4: { base: "network", offset: 16, bytes: 4 }, 6: { base: "network", offset: 24, bytes: 16 } },
} as const
export const ETHER_DESTINATION = { base: "link", offset: 0, bytes: 6 } as const
export const ETHER_SOURCE = { base: "link", offset: 6, bytes: 6 } as const
export { DESTINATION_PORT }
export const SOURCE_PORT = { base: "transport", offset: 0, bytes: 2 } as const
export const CHECKSUM_OFFSETS = { ipv4: 10, tcp: 16 } as const
/** The VNI follows the UDP header and VXLAN's flags (RFC 7348, section 5). */
const VNI: Field = { base: "transport", offset: 12, bytes: 3 }
const ICMP_TYPE: Field = { base: "transport", offset: 0, bytes: 1 }

/** The ICMP types of each family (RFC 792, RFC 4443, RFC 4861 and RFC 3810). */
export const ICMP = {
  4: { echoReply: 0, unreachable: 3, redirect: 5, echo: 8 },
  6: { echo: 128, routerAdvert: 134, neighbourSolicit: 135, neighbourAdvert: 136, redirect: 137, listenerReport: 143 },
} as const

/**
 * Negates a match. The packet must still have the protocol that the match reads: `not(dport("udp", 53))` matches only
 * UDP.
 */
export function not(match: Match): Match {
  return { ...match, not: !match.not }
}

/** A device's name, or all names with a prefix. */
export type Devices = string | { prefix: string }

export const iif = (devices: Devices) => device("iifname", "-i", devices)
export const oif = (devices: Devices) => device("oifname", "-o", devices)

export const FROM_BRIDGE = iif(EGRESS_BRIDGE_NAME)
export const TO_BRIDGE = oif(EGRESS_BRIDGE_NAME)

function device(meta: "iifname" | "oifname", option: string, devices: Devices): Match {
  const isName = typeof devices === "string"
  return {
    text: [meta, isName ? devices : `${devices.prefix}*`],
    iptables: ["", `${option} ${isName ? devices : `${devices.prefix}+`}`],
    // A name without its terminating zero matches as a prefix.
    netlink: (not) => equals({ meta }, isName ? deviceNameBytes(devices) : Buffer.from(devices.prefix), not),
  }
}

/** Matches the type of the input or output device, such as `veth`. It matches no physical device, even if it is negated. */
export function linkKind(meta: "iifkind" | "oifkind", kind: string): Match {
  return { text: [`meta ${meta}`, kind], netlink: (not) => equals({ meta }, deviceNameBytes(kind), not) }
}

/** `saddr` and `daddr` each take an address or a subnet. */
export const saddr = (addresses: string) => address("saddr", "-s", addresses)
export const daddr = (addresses: string) => address("daddr", "-d", addresses)

/** Matches the destination of the connection's first packet, before NAT. */
export function originalDaddr(addresses: string): Match {
  const { text, netlink, network } = address("daddr", "", addresses, { ct: `daddr${familyOf(addresses)}` })
  const iptables: Match["iptables"] = ["-m conntrack", `--ctorigdst ${addresses}`]
  return { text: [`ct original ${text[0]}`, addresses], iptables, netlink, network }
}

/** Matches the source of the connection's first packet before NAT, or the source of its replies. */
export function connectionSaddr(direction: "original" | "reply", addresses: string): Match {
  const field: Field = { ct: `saddr${familyOf(addresses)}`, ...(direction === "reply" && { isReply: true }) }
  const { text, netlink, network } = address("saddr", "", addresses, field)
  return { text: [`ct ${direction} ${text[0]}`, addresses], netlink, network }
}

/** The sender's IPv4 address in an ARP packet, after the address types and lengths and the sender's MAC (RFC 826). */
export const ARP_SOURCE = { base: "network", offset: 14, bytes: 4 } as const

export function arpSaddr(addresses: string): Match {
  const { netlink } = address("saddr", "", addresses, ARP_SOURCE)
  return { text: ["arp saddr ip", addresses], netlink, network: "arp" }
}

function address(which: keyof typeof ADDRESS_FIELDS, option: string, addresses: string, read?: Field): Match {
  const family = familyOf(addresses)
  const field = read ?? ADDRESS_FIELDS[which][family]
  const netlink = (not: boolean) => {
    if (!addresses.includes("/")) return equals(field, ipBytes(addresses), not)
    const subnet = parseSubnet(addresses)
    if (subnet.prefix === ADDRESS_BITS[family]) return equals(field, ipBytes(bareIp(addresses)), not)
    const bytesOf = (value: bigint) => ipBytes(formatIp({ family, value }))
    return inRange(field, bytesOf(subnet.address), bytesOf(lastAddress(subnet)), not)
  }
  const selector = `${family === 4 ? "ip" : "ip6"} ${which}`
  return { text: [selector, addresses], iptables: ["", `${option} ${addresses}`], netlink, network: family }
}

/**
 * Matches only the network protocol, with the test that suits the table's family. It cannot be negated; use `etherType`
 * for that.
 */
export function network(protocol: Network): Match {
  const netlink = (not: boolean) => {
    assert(!not, "network() cannot be negated")
    return []
  }
  return { text: ["meta protocol", { 4: "ip", 6: "ip6", arp: "arp" }[protocol]], netlink, network: protocol }
}

export function etherType(type: number): Match {
  return { text: ["ether type", hex(type)], netlink: (not) => equals(ETHER_TYPE, uint16(type), not) }
}

export function etherDaddr(mac: string): Match {
  return { text: ["ether daddr", mac], netlink: (not) => equals(ETHER_DESTINATION, macBytes(mac), not) }
}

export function etherSaddr(mac: string): Match {
  return {
    text: ["ether saddr", mac],
    netlink: (not) => equals(ETHER_SOURCE, macBytes(mac), not),
  }
}

/** Matches broadcast and multicast frames. */
export const TO_GROUP: Match = {
  text: ["ether daddr & 01:00:00:00:00:00", "01:00:00:00:00:00"],
  netlink: (not) => hasBits({ base: "link", offset: 0, bytes: 1 }, Uint8Array.of(1), not),
}

export function l4proto(name: keyof typeof PROTOCOL): Match {
  return { text: ["meta l4proto", name.replace("icmp6", "ipv6-icmp")], netlink: (not) => isProtocol(name, not) }
}

/** The part of a set's key for a protocol and a port. */
export function portKey(protocol: "tcp" | "udp", port: number): string {
  return keyPart(PROTOCOL[protocol], 1) + keyPart(port, 2)
}

function isProtocol(name: keyof typeof PROTOCOL, not = false) {
  return equals({ meta: "l4proto" }, [PROTOCOL[name]], not)
}

export const sport = (protocol: "tcp" | "udp", first: number, last = first) => port("sport", protocol, first, last)
export const dport = (protocol: "tcp" | "udp", first: number, last = first) => port("dport", protocol, first, last)

/** Matches the destination port of the connection's first packet, before NAT. */
export function originalDport(protocol: "tcp" | "udp", first: number, last = first): Match {
  const { text, netlink } = port("dport", protocol, first, last, { ct: "dport" })
  return { text: [`ct original ${text[0]}`, text[1]], netlink }
}

function port(which: "sport" | "dport", protocol: "tcp" | "udp", first: number, last: number, read?: Field): Match {
  const ports = (separator: string) => (first === last ? `${first}` : `${first}${separator}${last}`)
  const field = read ?? (which === "sport" ? SOURCE_PORT : DESTINATION_PORT)
  return {
    text: [`${protocol} ${which}`, ports("-")],
    iptables: [`-p ${protocol} -m ${protocol}`, `--${which} ${ports(":")}`],
    netlink: (not) => [
      ...isProtocol(protocol),
      // nft(8) prints a range of one port, but refuses to load it again.
      ...(first === last ? equals(field, uint16(first), not) : inRange(field, uint16(first), uint16(last), not)),
    ],
  }
}

/**
 * Returns matches for a source or destination port that is in none of the ranges. Each must follow a match of the
 * protocol. The matches share their encoded tests, since encoding is most of their cost.
 */
export function portsOutside(
  ranges: readonly (readonly [number, number])[],
): Record<"sport" | "dport" | "originalDport", Match> {
  const text = `!= ${ranges.map(([first, last]) => `${first}-${last}`)}`
  let tests: Attribute | undefined
  const match = (which: string, field: Field): Match => ({
    text: [`th ${which}`, text],
    netlink() {
      tests ??= encodeAttributes(ranges.map(([first, last]) => outsideRange(uint16(first), uint16(last))))
      return loadFor(field, tests)
    },
  })
  return {
    sport: match("sport", SOURCE_PORT),
    dport: match("dport", DESTINATION_PORT),
    originalDport: match("original dport", { ct: "dport" }),
  }
}

export const TCP_SYN: Match = {
  text: ["tcp flags", "syn"],
  netlink: (not) => [
    ...isProtocol("tcp"),
    ...hasBits({ base: "transport", offset: 13, bytes: 1 }, Uint8Array.of(0x02), not),
  ],
}

/** Matches a TCP segment with ACK or RST, which opens no connection (RFC 9293, 3.10.7.2). */
export const TCP_ANSWER: Match = {
  text: ["tcp flags", "ack,rst"],
  netlink: (not) => [
    ...isProtocol("tcp"),
    ...hasBits({ base: "transport", offset: 13, bytes: 1 }, Uint8Array.of(0x14), not),
  ],
}

export function icmpType(family: Family, type: number): Match {
  return {
    text: [family === 4 ? "icmp type" : "icmpv6 type", `${type}`],
    iptables:
      family === 4 ? ["-p icmp -m icmp", `--icmp-type ${type}`] : ["-p ipv6-icmp -m icmp6", `--icmpv6-type ${type}`],
    netlink: (not) => [...isProtocol(family === 4 ? "icmp" : "icmp6"), ...equals(ICMP_TYPE, [type], not)],
    network: family,
  }
}

/** Matches bytes at an offset of a header, for fields without a match of their own. */
export function payload(base: "link" | "network" | "transport", offset: number, value: Bytes): Match {
  return {
    text: [
      `@${{ link: "ll", network: "nh", transport: "th" }[base]},${offset * 8},${value.length * 8}`,
      `0x${Buffer.from(value).toString("hex")}`,
    ],
    netlink: (not) => equals({ base, offset, bytes: value.length }, value, not),
  }
}

/** Matches VNIs from `first` to `last` inclusive. The match must follow a match of VXLAN's port. */
export function vniRange(first: number, last: number): Match {
  return {
    text: ["vxlan vni", `${first}-${last}`],
    netlink: (not) =>
      first === last ? equals(VNI, vniBytes(first), not) : inRange(VNI, vniBytes(first), vniBytes(last), not),
  }
}

function vniBytes(vni: number): number[] {
  return [vni >> 16, (vni >> 8) & 0xff, vni & 0xff]
}

/** Matches this many packets in a second, which may come at once. It counts only what the matches before it pass. */
export function limitRate(perSecond: number): Match {
  return { text: ["limit rate", `${perSecond}/second burst ${perSecond} packets`], netlink: () => limit(perSecond) }
}

/** Matches if the concatenated fields are a key of the named set. */
export function memberOf(set: string, ...fields: Field[]): Match {
  const names = fields.map((field) => ("base" in field ? `@${field.base},${field.offset}` : Object.values(field)[0]))
  return { text: [names.join(" . "), `@${set}`], netlink: (not) => inSet(fields, set, not) }
}

/**
 * NF_CT_STATE_BIT of each state. DNAT is IPS_DST_NAT of the status
 * (include/uapi/linux/netfilter/nf_conntrack_common.h).
 */
const CT_BITS = { INVALID: 1, ESTABLISHED: 2, RELATED: 4, NEW: 8, DNAT: 0x20 }

export function ctState(...states: ["DNAT"] | Exclude<keyof typeof CT_BITS, "DNAT">[]): Match {
  const ct = states[0] === "DNAT" ? "status" : "state"
  const bits = states.map((state) => CT_BITS[state]).reduce((sum, bit) => sum | bit)
  return {
    text: [`ct ${ct}`, states.join().toLowerCase()],
    iptables: ["-m conntrack", `--ctstate ${states.join()}`],
    netlink: (not) => hasBits({ ct }, hostOrder(bits), not),
  }
}

export const IS_OPEN = ctState("RELATED", "ESTABLISHED")

/** Matches a connection that is past its handshake: the status bit IPS_ASSURED. */
export const IS_ASSURED: Match = {
  text: ["ct status", "assured"],
  netlink: (not) => hasBits({ ct: "status" }, hostOrder(4), not),
}

/** Matches a packet of more than `bytes` bytes. It cannot be negated. */
export function longerThan(bytes: number): Match {
  return { text: ["meta length", `> ${bytes}`], netlink: () => hasLength(bytes + 1) }
}

/** Matches from this time on, which is in RFC 3339. It cannot be negated. */
export function fromTime(time: string): Match {
  return { text: ["meta time", `>= ${time}`], netlink: () => hasReachedTime(Date.parse(time)) }
}

export function metaMark(mark: number): Match {
  return { text: ["meta mark", hex(mark)], netlink: (not) => equals({ meta: "mark" }, hostOrder(mark), not) }
}

/** Matches if the packet's mark has this bit. */
export function markBit(bit: number): Match {
  return {
    text: [`meta mark & ${hex(bit)}`, hex(bit)],
    iptables: ["-m mark", `--mark ${hex(bit)}/${hex(bit)}`],
    netlink: (not) => hasBits({ meta: "mark" }, hostOrder(bit), not),
  }
}

export function metaPriority(priority: number): Match {
  const netlink = (not: boolean) => equals({ meta: "priority" }, hostOrder(priority), not)
  return { text: ["meta priority", priorityText(priority)], netlink }
}

/** Matches if the connection mark has any of the bits. It matches no untracked packet, even if it is negated. */
export function ctMarkBits(bits: number): Match {
  return { text: ["ct mark has", hex(bits)], netlink: (not) => hasBits({ ct: "mark" }, hostOrder(bits), not) }
}

/** Matches the connection mark. The match has an iptables form only if `mask` is given. */
export function ctMark(mark: number, mask?: number): Match {
  if (mask === undefined)
    return { text: ["ct mark", hex(mark)], netlink: (not) => equals({ ct: "mark" }, hostOrder(mark), not) }
  return {
    text: [`ct mark & ${hex(mask)}`, hex(mark)],
    iptables: ["-m connmark", `--mark ${hex(mark)}/${hex(mask)}`],
    netlink: (not) => equalsMasked({ ct: "mark" }, hostOrder(mask), hostOrder(mark), not),
  }
}

/** Matches packets in a connection's reply direction. It matches no untracked packet, even if it is negated. */
export const IS_REPLY: Match = {
  text: ["ct direction", "reply"],
  iptables: ["-m conntrack", "--ctdir REPLY"],
  netlink: (not) => equals({ ct: "direction" }, [1], not),
}
export const TO_THIS_HOST: Match = {
  text: ["fib daddr type", "local"],
  iptables: ["-m addrtype", "--dst-type LOCAL"],
  netlink: (not) => hasAddressType("daddr", "local", not),
}
/** Matches a destination that is neither this host, a broadcast address nor a multicast group. */
export const TO_OTHER_HOST: Match = {
  text: ["fib daddr type", "unicast"],
  netlink: (not) => hasAddressType("daddr", "unicast", not),
}
export const FROM_THIS_HOST: Match = {
  text: ["fib saddr type", "local"],
  netlink: (not) => hasAddressType("saddr", "local", not),
}

/** Matches a packet that a local socket would take. It cannot be negated. */
export const HAS_SOCKET: Match = { text: ["socket", "exists"], netlink: hasSocket }

export const BRIDGES_SET = "OVL-BRIDGES"
const BRIDGES_TIMEOUT_MS = 600_000
const IIFNAME = { meta: "iifname" } as const
const OIFNAME = { meta: "oifname" } as const

/**
 * Matches a packet that passes between two ports of a bridge. Such a packet leaves by the
 * bridge that it came from. nf_tables cannot compare two fields, so the rule first adds the input device, paired with
 * itself, to a set.
 */
export const IS_BRIDGED: Match = {
  text: ["physdev", "bridged"],
  netlink(not) {
    assert(!not, "IS_BRIDGED cannot be negated")
    return [
      ...equals({ meta: "iifkind" }, deviceNameBytes("bridge")),
      ...updateSet([IIFNAME, IIFNAME], BRIDGES_SET),
      ...inSet([IIFNAME, OIFNAME], BRIDGES_SET, false),
    ]
  },
}

/** The set that a table with `IS_BRIDGED` needs. */
export const BRIDGED_SETS = { [BRIDGES_SET]: { key: ["ifname", "ifname"], timeoutMs: BRIDGES_TIMEOUT_MS } } as const

/** A port range that contains the default ephemeral ports of Linux, macOS and Windows. */
export const CLIENT_PORTS = [32_768, PORT_MAX] as const
export const LOW_PORTS = [0, CLIENT_PORTS[0] - 1] as const
