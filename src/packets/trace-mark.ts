/** Builds the packets that a trace sends, and recognises them anywhere on their path, even behind NAT. */
import { type Family, ipBytes } from "../model/addresses/ip.ts"
import { checksum } from "../model/diagnostics/icmp-echo.ts"
import {
  concat,
  ETHERNET_BYTES,
  IP_HEADER_BYTES,
  PROTOCOL,
  readUint16,
  transportChecksum,
  udpDatagram,
  viewOf,
  withUdpChecksum,
} from "./fields.ts"

export const ICMP_HEADER_BYTES = 8
const TCP_BYTES = 20
const UDP_BYTES = 8
const SYN = 2
const RST = 4
/** The size of a trace's smallest packet, including the IP header. */
export const TRACE_SIZE_MIN_BYTES = 84

/**
 * An echo request that makes an IP packet of `size` bytes, which is also its sequence number. The kernel computes the
 * checksum of ICMPv6.
 */
export function encodeEchoMark(family: Family, token: Uint8Array, size: number): Uint8Array {
  const packet = new Uint8Array(size - IP_HEADER_BYTES[family])
  const view = new DataView(packet.buffer)
  packet[0] = family === 4 ? 8 : 128
  view.setUint16(4, identifierOf(token))
  view.setUint16(6, size)
  packet.set(token, ICMP_HEADER_BYTES)
  if (family === 4) view.setUint16(2, checksum(packet))
  return packet
}

/**
 * Builds the TCP SYN of a trace. The token that identifies the trace is in its sequence number, which every answer
 * acknowledges.
 */
export function encodeSynMark(options: { token: Uint8Array; from: string; to: string; port: number }): Uint8Array {
  const { token, port } = options
  const from = ipBytes(options.from)
  const to = ipBytes(options.to)
  const segment = new Uint8Array(TCP_BYTES)
  const view = new DataView(segment.buffer)
  view.setUint16(0, identifierOf(token))
  view.setUint16(2, port)
  segment.set(token.subarray(0, 4), 4)
  segment[12] = (TCP_BYTES / 4) << 4
  segment[13] = SYN
  view.setUint16(14, 64_240)
  view.setUint16(16, transportChecksum(concat(from, to), PROTOCOL.tcp, segment))
  return segment
}

/**
 * A DNS query that asks only for a server cookie (RFC 7873, section 5.4), without its ID and the client's cookie. Most
 * name servers answer it, and none has to look anything up.
 */
const COOKIE_QUERY = Uint8Array.fromHex("0000000000000000000100002904d000000000000c000a0008")
/** The offset, from the UDP header, of the token that identifies a trace. */
export const DATAGRAM_TOKEN_AT = UDP_BYTES + 2 + COOKIE_QUERY.length

/** A UDP datagram with the token as the cookie of a DNS query. */
export function encodeDatagramMark(options: { token: Uint8Array; from: string; to: string; port: number }): Uint8Array {
  const { token, port } = options
  const datagram = udpDatagram(datagramPortOf(token), port, concat(token.subarray(0, 2), COOKIE_QUERY, token))
  return withUdpChecksum(concat(ipBytes(options.from), ipBytes(options.to)), datagram)
}

/**
 * Returns the source port of a trace's datagram. Only this port identifies an answer, so it is above Linux's ephemeral
 * range.
 */
export function datagramPortOf(token: Uint8Array): number {
  return 61_000 + (readUint16(token, 0) % 4_536)
}

/** The identifier of the echo requests, and the source port of the TCP segment. */
export function identifierOf(token: Uint8Array): number {
  return 32_768 + (((token[0]! << 8) | token[1]!) >> 2)
}

export interface SeenMark {
  kind: "request" | "reply" | "reset" | "error"
  /** The size of the request in bytes; TRACE_SIZE_MIN_BYTES for TCP and UDP. */
  size: number
}

/** The types that a trace reads, by IP protocol: ICMP (RFC 792) and ICMPv6 (RFC 4443). */
const ICMP_KINDS: Record<number, Record<number, SeenMark["kind"]>> = {
  1: { 8: "request", 0: "reply", 3: "error", 11: "error" },
  58: { 128: "request", 129: "reply", 1: "error", 2: "error", 3: "error" },
}

/** Type and code of "port unreachable", by IP protocol. */
const PORT_UNREACHABLE: Record<number, number> = { 1: 0x0303, 58: 0x0104 }

/**
 * Recognises a packet of a trace that sends echo requests or TCP. Returns null if the Ethernet frame is not a packet of
 * this trace.
 */
export function readMark(frame: Uint8Array, token: Uint8Array): SeenMark | null {
  const { protocol, payload } = payloadOf(frame.subarray(ETHERNET_BYTES))
  return readPayloadMark(protocol, payload, token)
}

/**
 * Recognises a packet of a trace that sends UDP, and returns null for other frames. Behind a NAT that has changed the
 * source port, answers are not recognised.
 */
export function readDatagramMark(frame: Uint8Array, token: Uint8Array): SeenMark | null {
  const { protocol, payload } = payloadOf(frame.subarray(ETHERNET_BYTES))
  const port = datagramPortOf(token)
  const size = TRACE_SIZE_MIN_BYTES
  const hasToken = (udp: Uint8Array) => token.subarray(0, 4).every((byte, at) => byte === udp[DATAGRAM_TOKEN_AT + at])
  if (payload.length < UDP_BYTES) return null
  if (protocol === PROTOCOL.udp) {
    // Replies are recognised first and by their port, because an echo server returns the token too.
    if (readUint16(payload, 2) === port && readUint16(payload, 0) !== port) return { kind: "reply", size }
    return hasToken(payload) ? { kind: "request", size } : null
  }
  if (ICMP_KINDS[protocol]?.[payload[0]!] !== "error") return null
  const quoted = payloadOf(payload.subarray(ICMP_HEADER_BYTES))
  if (quoted.protocol !== PROTOCOL.udp || quoted.payload.length < UDP_BYTES) return null
  // An error about the answer is ignored: the trace's sender has no socket, so its kernel refuses every answer.
  const isAboutAnswer = readUint16(quoted.payload, 2) === port
  if (readUint16(quoted.payload, 0) !== port && (isAboutAnswer || !hasToken(quoted.payload))) return null
  return { kind: readUint16(payload, 0) === PORT_UNREACHABLE[protocol] ? "reset" : "error", size }
}

/**
 * Recognises a packet of an ICMP or TCP trace by the IP packet's payload. Requests and replies are recognised without
 * ports or the echo's identifier, which NAT may change.
 */
export function readPayloadMark(protocol: number, payload: Uint8Array, token: Uint8Array): SeenMark | null {
  if (payload.length < TCP_BYTES) return null
  if (protocol === PROTOCOL.tcp) return readSegment(payload, token)
  const kind = ICMP_KINDS[protocol]?.[payload[0]!]
  if (kind === undefined) return null
  if (kind === "error") return readQuoted(payload.subarray(ICMP_HEADER_BYTES), token)
  const isOurs = token.every((byte, index) => byte === payload[ICMP_HEADER_BYTES + index])
  return isOurs ? { kind, size: viewOf(payload).getUint16(6) } : null
}

/** The TTL or hop limit of the IP packet in an Ethernet frame, and its destination port if it is TCP or UDP. */
export function readTtlAndPort(frame: Uint8Array): { ttl: number; port: number | null } {
  const packet = frame.subarray(ETHERNET_BYTES)
  const { protocol, payload } = payloadOf(packet)
  return {
    ttl: packet[packet[0]! >> 4 === 6 ? 7 : 8]!,
    port: protocol === PROTOCOL.tcp || protocol === PROTOCOL.udp ? readUint16(payload, 2) : null,
  }
}

function readSegment(segment: Uint8Array, token: Uint8Array): SeenMark | null {
  const view = viewOf(segment)
  const number = viewOf(token).getUint32(0)
  const size = TRACE_SIZE_MIN_BYTES
  if (view.getUint32(4) === number && segment[13] === SYN) return { kind: "request", size }
  if (view.getUint32(8) !== (number + 1) % 2 ** 32) return null
  return { kind: (segment[13]! & RST) === 0 ? "reply" : "reset", size }
}

/** Recognises the trace's request in an ICMP error, which quotes the request's IP header and at least 8 more bytes. */
function readQuoted(quoted: Uint8Array, token: Uint8Array): SeenMark | null {
  const { protocol, payload } = payloadOf(quoted)
  if (payload.length < ICMP_HEADER_BYTES) return null
  const view = viewOf(payload)
  const isTcp = protocol === PROTOCOL.tcp
  if (view.getUint16(isTcp ? 0 : 4) !== identifierOf(token)) return null
  return { kind: "error", size: isTcp ? TRACE_SIZE_MIN_BYTES : view.getUint16(6) }
}

function payloadOf(packet: Uint8Array): { protocol: number; payload: Uint8Array } {
  const first = packet[0] ?? 0
  if (first >> 4 === 6) return { protocol: packet[6] ?? 0, payload: packet.subarray(IP_HEADER_BYTES[6]) }
  return { protocol: first >> 4 === 4 ? (packet[9] ?? 0) : 0, payload: packet.subarray((first & 0xf) * 4) }
}
