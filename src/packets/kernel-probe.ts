/**
 * Builds a probe that the kernel of another node answers without its daemon: a VXLAN packet with a TCP SYN to port 0 of
 * a service address. The rules that refuse connections to unknown ports answer with a reset. No workload sees either
 * packet.
 */
import { type Family, familyOf, ipBytes } from "../model/addresses/ip.ts"
import { PAYLOAD_AT, VXLAN_FLAGS } from "../model/diagnostics/probe-packet.ts"
import { concat, ETHERTYPE, IP_HEADER_BYTES, macBytes, uint16, uint32, viewOf } from "./fields.ts"
import { TCP_FLAGS, tcpPacket } from "./tcp-segment.ts"

const SOURCE_PORT = 0x6f76
const ACKNOWLEDGEMENT_AT = 8

export interface KernelProbe {
  vni: number
  /** The inner frame's sender. The other node must have an FDB entry for this MAC that leads back to this node. */
  source: { mac: string; ip: string }
  destination: { mac: string; ip: string }
}

/** Returns the UDP payload of a probe. `token` has 31 bits, and comes back with the reset. */
export function encodeKernelProbe({ vni, source, destination }: KernelProbe, token: number): Uint8Array {
  const family = familyOf(destination.ip)
  const from = { address: ipBytes(source.ip), port: SOURCE_PORT }
  const packet = tcpPacket(from, { address: ipBytes(destination.ip), port: 0 }, TCP_FLAGS.syn, token)
  const ethernet = concat(macBytes(destination.mac), macBytes(source.mac), uint16(ETHERTYPE[family]))
  return concat(uint32(VXLAN_FLAGS), uint32(vni << 8), ethernet, packet)
}

/** 32-bit words of the UDP payload that identify an answer, for a socket filter. */
export function resetWords(family: Family): { offset: number; value: number }[] {
  return [
    { offset: 0, value: VXLAN_FLAGS },
    { offset: PAYLOAD_AT + IP_HEADER_BYTES[family], value: SOURCE_PORT },
  ]
}

/**
 * Returns the probe's token from a reset's UDP payload, or null if it is too short. The payload must have matched
 * `resetWords`.
 */
export function tokenOfReset(payload: Uint8Array, family: Family): number | null {
  const at = PAYLOAD_AT + IP_HEADER_BYTES[family] + ACKNOWLEDGEMENT_AT
  return payload.length < at + 4 ? null : viewOf(payload).getUint32(at) - 1
}
