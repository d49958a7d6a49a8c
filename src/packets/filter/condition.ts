/** Turns a filter into comparisons of bytes at fixed places of an Ethernet frame. */
import type { Subnet } from "../../model/addresses/ip.ts"
import type { Expression, Protocol, Side } from "./expression.ts"
import { ETHERNET_BYTES, macBytes } from "../fields.ts"

export type Condition =
  | { kind: "and" | "or"; parts: Condition[] }
  | { kind: "not"; part: Condition }
  | { kind: "longer"; bytes: number }
  | Match

/** The condition that the `size` bytes at offset `at`, read in network byte order and masked, equal `value`. */
export interface Match {
  kind: "match"
  at: number
  size: 1 | 2 | 4
  mask?: number
  value: number
  /**
   * If set, `at` counts from the end of the IPv4 header that begins at this offset, since that header has no fixed
   * length.
   */
  afterIpv4At?: number
}

const ETHERTYPES = { arp: 0x0806, ip: 0x0800, ip6: 0x86dd } as const
const IP_PROTOCOLS = { icmp: [4, 1], icmp6: [6, 58], tcp: [null, 6], udp: [null, 17] } as const
const PORT_OFFSETS: Record<Side, number[]> = { src: [0], dst: [2], either: [0, 2] }
/** The size of the UDP and VXLAN headers together. */
const VXLAN_HEADERS_BYTES = 16
/** Loads from SKF_AD_OFF on give what the kernel knows about a frame (include/uapi/linux/filter.h). */
const ANCILLARY = { packetType: -0x1000 + 4, hasVlanTag: -0x1000 + 48 } as const
const PACKET_OUTGOING = 4

export const OUTGOING: Condition = match(ANCILLARY.packetType, 4, PACKET_OUTGOING)
/**
 * Matches frames without a VLAN tag. The test uses ancillary data, because a packet socket gets a frame with its tag
 * removed.
 */
export const UNTAGGED: Condition = match(ANCILLARY.hasVlanTag, 4, 0)

/**
 * Translates a filter expression into a condition. `base` is the offset at which the frame begins: 0, or after a VXLAN
 * header.
 */
export function conditionOf(expression: Expression, base = 0): Condition {
  switch (expression.kind) {
    case "and":
    case "or":
      return { kind: expression.kind, parts: expression.parts.map((part) => conditionOf(part, base)) }
    case "not":
      return { kind: "not", part: conditionOf(expression.part, base) }
    case "protocol":
      return isProtocol(expression.protocol, base)
    case "net":
      return isNet(expression.subnet, expression.side, base)
    case "port":
      return inTransportHeader(
        PORT_OFFSETS[expression.side].map((at) => match(at, 2, expression.port)),
        base,
      )
  }
}

/**
 * Matches VXLAN packets with these VNIs whose inner frame meets `inner`. That function gets the inner frame's offset.
 */
export function vxlanCondition(options: {
  family: 4 | 6
  port: number
  vnis: readonly number[]
  inner: ((base: number) => Condition) | null
}): Condition {
  const { family, port, vnis, inner } = options
  const udpAt = ETHERNET_BYTES + (family === 4 ? 20 : 40)
  return all(
    isIpProtocol(family, 17, 0),
    match(udpAt + 2, 2, port),
    any(vnis.map((vni) => ({ ...match(udpAt + 12, 4, vni * 256), mask: 0xffffff00 }))),
    ...(inner ? [inner(udpAt + VXLAN_HEADERS_BYTES)] : []),
  )
}

export function match(at: number, size: Match["size"], value: number): Match {
  return { kind: "match", at, size, value }
}

export function all(...parts: Condition[]): Condition {
  return { kind: "and", parts }
}

export function any(parts: Condition[]): Condition {
  return { kind: "or", parts }
}

export function not(part: Condition): Condition {
  return { kind: "not", part }
}

/** Matches frames longer than `bytes`, including the Ethernet header. */
export function longerThan(bytes: number): Condition {
  return { kind: "longer", bytes }
}

export function hasMac(side: "src" | "dst", mac: string): Condition {
  const at = side === "dst" ? 0 : 6
  const bytes = Buffer.from(macBytes(mac))
  return all(match(at + 2, 4, bytes.readUInt32BE(2)), match(at, 2, bytes.readUInt16BE(0)))
}

function isEthertype(type: keyof typeof ETHERTYPES, base: number): Condition {
  return match(base + 12, 2, ETHERTYPES[type])
}

export function isProtocol(protocol: Protocol, base: number): Condition {
  if (protocol === "arp" || protocol === "ip" || protocol === "ip6") return isEthertype(protocol, base)
  const [family, number] = IP_PROTOCOLS[protocol]
  if (family !== null) return isIpProtocol(family, number, base)
  return any([isIpProtocol(4, number, base), isIpProtocol(6, number, base)])
}

/** Matches an IP protocol number. IPv6 extension headers are not followed, as in pcap-filter(7). */
function isIpProtocol(family: 4 | 6, number: number, base: number): Condition {
  const at = base + ETHERNET_BYTES + (family === 4 ? 9 : 6)
  return all(isEthertype(family === 4 ? "ip" : "ip6", base), match(at, 1, number))
}

/** Matches IP packets with an address in the subnet, and ARP packets whose sender or target address is in it. */
function isNet(subnet: Subnet, side: Side, base: number): Condition {
  const at = base + ETHERNET_BYTES
  const places = (src: number, dst: number) => [...(side === "dst" ? [] : [src]), ...(side === "src" ? [] : [dst])]
  const within = (offsets: number[]) => any(offsets.map((offset) => isWithin(subnet, at + offset)))
  if (subnet.family === 6) return all(isEthertype("ip6", base), within(places(8, 24)))
  return any([
    all(isEthertype("ip", base), within(places(12, 16))),
    all(isEthertype("arp", base), within(places(14, 24))),
  ])
}

function isWithin({ family, address, prefix }: Subnet, at: number): Condition {
  const bits = family === 4 ? 32 : 128
  const parts: Condition[] = []
  for (let from = 0; from < prefix; from += 32) {
    const left = Math.min(prefix - from, 32)
    const mask = left === 32 ? 0xffffffff : (0xffffffff << (32 - left)) >>> 0
    const word = Number((address >> BigInt(bits - 32 - from)) & 0xffffffffn)
    parts.push({ ...match(at + from / 8, 4, (word & mask) >>> 0), mask })
  }
  return all(...parts)
}

/** Matches if any of `matches` holds in the TCP or UDP header, which only the first fragment of a packet has. */
export function inTransportHeader(matches: Match[], base: number): Condition {
  const ipAt = base + ETHERNET_BYTES
  const hasPorts = (at: number) => any([match(at, 1, 6), match(at, 1, 17)])
  return any([
    all(
      isEthertype("ip", base),
      hasPorts(ipAt + 9),
      { ...match(ipAt + 6, 2, 0), mask: 0x1fff },
      any(matches.map((each) => ({ ...each, afterIpv4At: ipAt }))),
    ),
    all(isEthertype("ip6", base), hasPorts(ipAt + 6), any(matches.map((m) => ({ ...m, at: ipAt + 40 + m.at })))),
  ])
}
