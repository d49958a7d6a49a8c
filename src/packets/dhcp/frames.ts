/** The Ethernet, IP and UDP headers around a guest's requests and the gateway's replies. */
import { bareIp, type Family, ipBytes } from "../../model/addresses/ip.ts"
import { linkLocalOf } from "../../model/addresses/mac.ts"
import { checksum } from "../../model/diagnostics/icmp-echo.ts"
import type { GuestLease } from "../../model/endpoints/guest.ts"
import {
  type Bytes,
  concat,
  ETHERNET_BYTES,
  ETHERTYPE,
  IP_HEADER_BYTES,
  ipPacket,
  macBytes,
  PROTOCOL,
  readUint16,
  transportChecksum,
  udpDatagram,
  uint16,
  uint32,
} from "../fields.ts"

export const DHCP_PORTS = { 4: { server: 67, client: 68 }, 6: { server: 547, client: 546 } } as const
/** The hop limit of all replies. Neighbour discovery accepts no other value (RFC 4861, 6.1.2). */
const HOP_LIMIT = 255
/** "More fragments" and the fragment offset. */
const IPV4_FRAGMENT_BITS = 0x3fff

export interface IpPacket {
  family: Family
  source: Uint8Array
  protocol: number
  payload: Uint8Array
}

/**
 * Parses the IP packet in a frame. Returns null for IPv4 fragments, truncated packets and other EtherTypes. Checksums
 * are not verified, because a guest with offloads leaves them to its device.
 */
export function readIpPacket(frame: Uint8Array): IpPacket | null {
  const type = readUint16(frame, 12)
  const ip = frame.subarray(ETHERNET_BYTES)
  if (type === ETHERTYPE[6]) {
    const end = IP_HEADER_BYTES[6] + readUint16(ip, 4)
    if (end > ip.length) return null
    return { family: 6, source: ip.subarray(8, 24), protocol: ip[6]!, payload: ip.subarray(IP_HEADER_BYTES[6], end) }
  }
  if (type !== ETHERTYPE[4] || readUint16(ip, 6) & IPV4_FRAGMENT_BITS) return null
  const start = ((ip[0] ?? 0) & 0xf) * 4
  const end = readUint16(ip, 2)
  if (start < IP_HEADER_BYTES[4] || start > end || end > ip.length) return null
  return { family: 4, source: ip.subarray(12, 16), protocol: ip[9]!, payload: ip.subarray(start, end) }
}

/** The address by which a guest knows its IPv6 router. */
export function routerAddress({ gatewayMac }: Pick<GuestLease, "gatewayMac">): string {
  return bareIp(linkLocalOf(gatewayMac))
}

/** A frame from the gateway's DHCP server, of the family of `to`. */
export function dhcpFrame(lease: GuestLease, from: string, to: Uint8Array, message: Bytes): Uint8Array {
  const { server, client } = DHCP_PORTS[to.length === 4 ? 4 : 6]
  return ipFrame(lease, concat(ipBytes(from), to), PROTOCOL.udp, udpDatagram(server, client, message))
}

/** Builds an ICMPv6 frame from the guest's IPv6 router. The checksum of `message` is filled in. */
export function icmp6Frame(lease: GuestLease, to: string, message: Uint8Array): Uint8Array {
  return ipFrame(lease, concat(ipBytes(routerAddress(lease)), ipBytes(to)), PROTOCOL.icmp6, message)
}

type Macs = Pick<GuestLease, "mac" | "gatewayMac">

/**
 * Builds a frame from `gatewayMac` to `mac`, and fills in the checksum of `payload`. `addresses` has the source
 * followed by the destination.
 */
export function ipFrame(lease: Macs, addresses: Uint8Array, protocol: number, payload: Uint8Array): Uint8Array {
  const sum = protocol === PROTOCOL.icmp ? checksum(payload) : transportChecksum(addresses, protocol, payload)
  // A checksum of zero is sent as 0xffff, because zero means "no checksum" (RFC 768).
  payload.set(uint16(sum || 0xffff), protocol === PROTOCOL.udp ? 6 : 2)
  const family = addresses.length === 8 ? 4 : 6
  const ethernet = concat(destinationMac(lease, addresses), macBytes(lease.gatewayMac), uint16(ETHERTYPE[family]))
  return concat(ethernet, ipPacket(addresses, protocol, HOP_LIMIT, payload))
}

/**
 * Returns the guest's MAC, or a group MAC if the destination begins with 255, as the IPv4 broadcast address and IPv6
 * multicast addresses do (RFC 2464, 7).
 */
function destinationMac({ mac }: Macs, addresses: Uint8Array): Bytes {
  const to = addresses.subarray(addresses.length / 2)
  if (to[0] !== 0xff) return macBytes(mac)
  return to.length === 4 ? macBytes("ff:ff:ff:ff:ff:ff") : [0x33, 0x33, ...to.subarray(12)]
}

// The values below are common to DHCP, DHCPv6 and router advertisements.

/** The lifetime of every lease. Leases never end, so a guest keeps its address however long the daemon is down. */
export const INFINITE: Bytes = uint32(0xffff_ffff)

const LABEL_MAX_BYTES = 63
/**
 * The size limit of the search domains. It leaves room for the other options in the 576 bytes that every DHCP client
 * accepts.
 */
const DOMAIN_LIST_MAX_BYTES = 128

/**
 * Encodes the labels of a name (RFC 1035, 3.1) without the final empty label. Returns null if the name is malformed.
 */
export function labelsOf(name: string): Uint8Array | null {
  const labels = name
    .replace(/\.$/, "")
    .split(".")
    .map((label) => new TextEncoder().encode(label))
  if (labels.some(({ length }) => length === 0 || length > LABEL_MAX_BYTES)) return null
  return concat(...labels.map((label) => [label.length, ...label]))
}

/** Encodes a list of domains without compression. Domains that are malformed or do not fit are left out. */
export function domainList(domains: readonly string[]): Uint8Array {
  let list = concat()
  for (const labels of domains.map(labelsOf))
    if (labels && list.length + labels.length < DOMAIN_LIST_MAX_BYTES) list = concat(list, labels, [0])
  return list
}
