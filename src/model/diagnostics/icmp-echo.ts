/**
 * Encodes echo requests and decodes replies and errors: ICMP (RFC 792) and ICMPv6 (RFC 4443) as raw sockets handle
 * them. ovl's requests are recognised by their identifier and a token in their data.
 */
import { assert } from "../../base/assert.ts"
import { isSameList } from "../../base/same-list.ts"
import type { Family } from "../addresses/ip.ts"

export const ECHO_TOKEN_BYTES = 8
/** 56 bytes of data, the default of ping(8). */
const DATA_BYTES = 56
const HEADER_BYTES = 8
const REQUEST: Record<Family, number> = { 4: 8, 6: 128 }
const REPLY: Record<Family, number> = { 4: 0, 6: 129 }
const IPV6_HEADER_BYTES = 40

export interface Echo {
  family: Family
  identifier: number
  /** The 16-bit sequence number. */
  sequence: number
  token: Uint8Array
}

/** The result of one request. `why` is null for a reply, and otherwise the reason of an ICMP error. */
export type EchoAnswer = { sequence: number; why: null } | { sequence: number; why: string }

/** Encodes a request without an IP header. The kernel computes the ICMPv6 checksum, which covers the IP addresses. */
export function encodeEcho({ family, identifier, sequence, token }: Echo): Uint8Array {
  assert(token.length === ECHO_TOKEN_BYTES, "a token has a fixed length")
  const packet = new Uint8Array(HEADER_BYTES + DATA_BYTES)
  const view = new DataView(packet.buffer)
  packet[0] = REQUEST[family]
  view.setUint16(4, identifier)
  view.setUint16(6, sequence)
  packet.set(token, HEADER_BYTES)
  for (let at = HEADER_BYTES + ECHO_TOKEN_BYTES; at < packet.length; at++) packet[at] = at & 0xff
  if (family === 4) view.setUint16(2, checksum(packet))
  return packet
}

/** Computes the Internet checksum (RFC 1071). */
export function checksum(bytes: Uint8Array): number {
  let sum = 0
  for (let at = 0; at < bytes.length; at += 2) sum += (bytes[at]! << 8) | (bytes[at + 1] ?? 0)
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  return ~sum & 0xffff
}

/**
 * Decodes a reply or an ICMP error, or returns null if the packet does not concern the request. IPv4 packets start with
 * the IP header, IPv6 packets after it.
 */
export function decodeEcho(
  packet: Uint8Array,
  { family, identifier, token }: Pick<Echo, "family" | "identifier" | "token">,
): EchoAnswer | null {
  const message = family === 4 ? packet.subarray((packet[0]! & 0xf) * 4) : packet
  if (message.length < HEADER_BYTES) return null
  const view = new DataView(message.buffer, message.byteOffset, message.byteLength)
  if (message[0] === REPLY[family]) {
    const data = message.subarray(HEADER_BYTES, HEADER_BYTES + ECHO_TOKEN_BYTES)
    const ours = view.getUint16(4) === identifier && isSameList(data, token)
    return ours ? { sequence: view.getUint16(6), why: null } : null
  }
  const why = icmpErrorText(family, message[0]!, message[1]!)
  return why === null ? null : answerFromError(message.subarray(HEADER_BYTES), family, identifier, why)
}

/** Matches an ICMP error to a request by the packet that the error quotes: its IP header and at least 8 more bytes. */
function answerFromError(original: Uint8Array, family: Family, identifier: number, why: string): EchoAnswer | null {
  const start = family === 4 ? (original[0]! & 0xf) * 4 : IPV6_HEADER_BYTES
  if (original.length < start + HEADER_BYTES || original[start] !== REQUEST[family]) return null
  const view = new DataView(original.buffer, original.byteOffset + start, HEADER_BYTES)
  return view.getUint16(4) === identifier ? { sequence: view.getUint16(6), why } : null
}

const UNREACHABLE_4: Record<number, string> = {
  0: "network unreachable",
  1: "host unreachable",
  2: "protocol unreachable",
  4: "packet too large for the path",
  9: "prohibited",
  10: "prohibited",
  13: "prohibited",
}
const UNREACHABLE_6: Record<number, string> = {
  0: "network unreachable",
  1: "prohibited",
  3: "host unreachable",
  5: "prohibited",
  6: "network unreachable",
}

function icmpErrorText(family: Family, type: number, code: number): string | null {
  if (family === 4) {
    if (type === 3) return UNREACHABLE_4[code] ?? `unreachable (code ${code})`
    return type === 11 ? "time to live exceeded" : null
  }
  if (type === 1) return UNREACHABLE_6[code] ?? `unreachable (code ${code})`
  if (type === 2) return "packet too large for the path"
  return type === 3 ? "hop limit exceeded" : null
}
