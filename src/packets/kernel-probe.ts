/**
 * A probe that the kernel of another node answers without its daemon: a VXLAN packet with a TCP SYN to port 0 of an
 * address of services. The rules that refuse connections to other ports send a reset. No workload sees either packet.
 */
import { type Family, familyOf, ipBytes } from "../model/addresses/ip.ts"
import { checksum } from "../model/diagnostics/icmp-echo.ts"
import { PAYLOAD_AT, VXLAN_FLAGS } from "../model/diagnostics/probe-packet.ts"
import { concat, ETHERTYPE, IP_HEADER_BYTES, ipv4Header, macBytes, PROTOCOL, uint16, uint32 } from "./fields.ts"

const SOURCE_PORT = 0x6f76
const TCP_HEADER_BYTES = 20
const ACKNOWLEDGEMENT_AT = 8
const CHECKSUM_AT = 16
const SYN = 0x02
const HOP_LIMIT = 64

export interface KernelProbe {
  vni: number
  /** The other node must have a row for the source MAC that leads to this one. */
  source: { mac: string; ip: string }
  destination: { mac: string; ip: string }
}

/** The UDP payload. `token` has 31 bits, and comes back with the reset. */
export function encodeKernelProbe({ vni, source, destination }: KernelProbe, token: number): Uint8Array {
  const family = familyOf(destination.ip)
  const addresses = concat(ipBytes(source.ip), ipBytes(destination.ip))
  const ports = concat(uint16(SOURCE_PORT), uint16(0))
  const segment = concat(ports, uint32(token), uint32(0), [(TCP_HEADER_BYTES / 4) << 4, SYN], new Uint8Array(6))
  // The pseudo-headers of both families have the same sum (RFC 9293, 3.1).
  segment.set(uint16(checksum(concat(addresses, uint16(PROTOCOL.tcp), uint16(segment.length), segment))), CHECKSUM_AT)
  const header =
    family === 4
      ? ipv4Header(addresses, PROTOCOL.tcp, HOP_LIMIT, segment.length)
      : concat([0x60, 0, 0, 0], uint16(segment.length), [PROTOCOL.tcp, HOP_LIMIT], addresses)
  const ethernet = concat(macBytes(destination.mac), macBytes(source.mac), uint16(ETHERTYPE[family]))
  return concat(uint32(VXLAN_FLAGS), uint32(vni << 8), ethernet, header, segment)
}

/** 32-bit words of the UDP payload that identify an answer, for a socket filter. */
export function resetWords(family: Family): { offset: number; value: number }[] {
  return [
    { offset: 0, value: VXLAN_FLAGS },
    { offset: PAYLOAD_AT + IP_HEADER_BYTES[family], value: SOURCE_PORT },
  ]
}

/** For a payload that has passed the filter. */
export function tokenOfReset(payload: Uint8Array, family: Family): number | null {
  const at = PAYLOAD_AT + IP_HEADER_BYTES[family] + ACKNOWLEDGEMENT_AT
  return payload.length < at + 4 ? null : new DataView(payload.buffer, payload.byteOffset).getUint32(at) - 1
}
