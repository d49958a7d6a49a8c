/** IP packets with a TCP segment that has neither options nor data. */
import { concat, ipPacket, PROTOCOL, transportChecksum, uint16, uint32 } from "./fields.ts"

export const TCP_FLAGS = { syn: 0x02, rst: 0x04, ack: 0x10 } as const
const HEADER_BYTES = 20
const CHECKSUM_AT = 16
const HOP_LIMIT = 64

export interface TcpEnd {
  /** The IP address, in four or sixteen bytes. */
  address: Uint8Array
  port: number
}

export function tcpPacket(from: TcpEnd, to: TcpEnd, flags: number, sequence: number, acknowledgement = 0): Uint8Array {
  const addresses = concat(from.address, to.address)
  const ports = concat(uint16(from.port), uint16(to.port))
  const segment = concat(
    ports,
    uint32(sequence),
    uint32(acknowledgement),
    [(HEADER_BYTES / 4) << 4, flags],
    new Uint8Array(6),
  )
  segment.set(uint16(transportChecksum(addresses, PROTOCOL.tcp, segment)), CHECKSUM_AT)
  return ipPacket(addresses, PROTOCOL.tcp, HOP_LIMIT, segment)
}
