/** Fields of packets in network byte order. */
import { checksum } from "../model/diagnostics/icmp-echo.ts"

export const ETHERTYPE = { arp: 0x0806, 4: 0x0800, 6: 0x86dd } as const
export const PROTOCOL = { icmp: 1, tcp: 6, udp: 17, icmp6: 58 } as const
export const FAMILIES = [4, 6] as const
export const ETHERNET_BYTES = 14
export const UDP_HEADER_BYTES = 8
/** The size of a TCP header without options. */
export const TCP_HEADER_BYTES = 20
/** The size of the IP header without options and extension headers. */
export const IP_HEADER_BYTES = { 4: 20, 6: 40 } as const

export type Bytes = Uint8Array | readonly number[]

export function concat(...parts: Bytes[]): Uint8Array {
  return Uint8Array.from(parts.flatMap((part) => [...part]))
}

export function uint16(value: number): number[] {
  return [(value >>> 8) & 0xff, value & 0xff]
}

export function uint32(value: number): number[] {
  return [...uint16(value >>> 16), ...uint16(value)]
}

/** Reads a big-endian 16-bit number. Bytes past the end count as zero. */
export function readUint16(bytes: Uint8Array, at: number): number {
  return ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0)
}

export function readUint32(bytes: Uint8Array, at: number): number {
  return readUint16(bytes, at) * 0x1_0000 + readUint16(bytes, at + 2)
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

export function macBytes(mac: string): number[] {
  return mac.split(":").map((byte) => Number.parseInt(byte, 16))
}

/** Reads a MAC as text. Bytes past the end count as zero. */
export function readMacText(bytes: Uint8Array, at: number): string {
  return Array.from({ length: 6 }, (_, i) => (bytes[at + i] ?? 0).toString(16).padStart(2, "0")).join(":")
}

/** Builds an IPv4 header without options. `addresses` has the source followed by the destination. */
export function ipv4Header(addresses: Bytes, protocol: number, ttl: number, payloadBytes: number): Uint8Array {
  const length = uint16(IP_HEADER_BYTES[4] + payloadBytes)
  const header = concat([0x45, 0], length, [0, 0, 0, 0, ttl, protocol, 0, 0], addresses)
  header.set(uint16(checksum(header)), 10)
  return header
}

/** Builds a packet of the family of `addresses`, which has the source followed by the destination. */
export function ipPacket(addresses: Bytes, protocol: number, hopLimit: number, payload: Bytes): Uint8Array {
  if (addresses.length === 8) return concat(ipv4Header(addresses, protocol, hopLimit, payload.length), payload)
  return concat([0x60, 0, 0, 0], uint16(payload.length), [protocol, hopLimit], addresses, payload)
}

/** The checksum of a payload and its pseudo-header, whose sum is the same in both families (RFC 9293, 3.1). */
export function transportChecksum(addresses: Bytes, protocol: number, payload: Uint8Array): number {
  return checksum(Buffer.concat([concat(addresses, uint16(protocol), uint16(payload.length)), payload]))
}

/** Fills in the checksum of a datagram. Zero is sent as 0xffff, because zero means "no checksum" (RFC 768). */
export function withUdpChecksum(addresses: Bytes, datagram: Uint8Array): Uint8Array {
  datagram.set(uint16(transportChecksum(addresses, PROTOCOL.udp, datagram.fill(0, 6, 8)) || 0xffff), 6)
  return datagram
}

/** Builds a UDP datagram whose checksum is zero. */
export function udpDatagram(fromPort: number, toPort: number, data: Bytes): Uint8Array {
  return concat(uint16(fromPort), uint16(toPort), uint16(UDP_HEADER_BYTES + data.length), [0, 0], data)
}

/** The network mask of a prefix length, for addresses of `length` bytes. */
export function maskBytes(prefix: number, length: number): number[] {
  return Array.from({ length }, (_, at) => (0xff00 >> Math.max(0, Math.min(8, prefix - at * 8))) & 0xff)
}
