/**
 * Builds and recognises the probes of egress and published ports. A probe is a TCP SYN or a UDP datagram with a mark
 * and a random nonce, both of which NAT leaves alone.
 */
import { ipBytes } from "../model/addresses/ip.ts"
import {
  concat,
  ETHERNET_BYTES,
  ETHERTYPE,
  IP_HEADER_BYTES,
  ipPacket,
  macBytes,
  PROTOCOL,
  readUint16,
  readUint32,
  udpDatagram,
  uint16,
  uint32,
  withUdpChecksum,
} from "./fields.ts"
import { TCP_FLAGS, tcpPacket } from "./tcp-segment.ts"

/**
 * The marks of probes. A `roundTrip` probe leaves the host, and its answer is dropped before it reaches a workload. A
 * `stopped` probe is dropped once it has passed the host's forwarding and firewall. An `inHost` probe is dropped
 * after source NAT, wherever it is going. The marks are no text, so that users' datagrams do not begin with one.
 */
export const PROBE_MARKS = { roundTrip: 0x1e9f_c510, stopped: 0x1e9f_c520, inHost: 0x1e9f_c530 } as const
/** The offsets of a mark from the transport header: TCP's sequence and acknowledgement numbers, and UDP's payload. */
export const MARK_OFFSETS = { tcp: 4, answer: 8, udp: 8 } as const
/** The offsets of a probe's nonce: the acknowledgement number, which a SYN does not use, and UDP's payload. */
export const NONCE_OFFSETS = { tcp: 8, udp: 12 } as const
/** The nonces of probes that are sent together have these bits in common. */
export const SERIES_MASK = 0xffff_ff00
/** The source ports of probes, which lie above Linux's ephemeral ports. */
export const PROBE_PORTS = [61_000, 65_535] as const

const HOP_LIMIT = 64

export interface ProbeId {
  sourcePort: number
  /** A random number of 32 bits. The kernel records a probe by its nonce, which an imitation of the probe lacks. */
  nonce: number
}

export interface ForwardingProbe extends ProbeId {
  protocol: "tcp" | "udp"
  mark: number
  from: string
  to: string
  port: number
}

/** Returns the probe from its transport header on, as a raw IP socket takes it. */
export function probeSegment(probe: ForwardingProbe): Uint8Array {
  const { protocol, mark, nonce, sourcePort, port } = probe
  const from = ipBytes(probe.from)
  const to = ipBytes(probe.to)
  if (protocol === "tcp") return probePacket(probe, "syn").subarray(IP_HEADER_BYTES[to.length === 4 ? 4 : 6])
  const datagram = udpDatagram(sourcePort, port, concat(uint32(mark), uint32(nonce)))
  return withUdpChecksum(concat(from, to), datagram)
}

type TcpProbe = Omit<ForwardingProbe, "protocol">

/** Returns the Ethernet frame of a probe, by default in TCP, or of the reset that ends its connection. */
export function probeFrame(
  macs: { from: string; to: string },
  probe: TcpProbe & Partial<ForwardingProbe>,
  flag: "syn" | "rst" = "syn",
): Uint8Array {
  const type = ETHERTYPE[probe.to.includes(":") ? 6 : 4]
  const packet = probe.protocol === "udp" ? udpPacket({ ...probe, protocol: "udp" }) : probePacket(probe, flag)
  return concat(macBytes(macs.to), macBytes(macs.from), uint16(type), packet)
}

function udpPacket(probe: ForwardingProbe): Uint8Array {
  const addresses = concat(ipBytes(probe.from), ipBytes(probe.to))
  return ipPacket(addresses, PROTOCOL.udp, HOP_LIMIT, probeSegment(probe))
}

function probePacket({ mark, nonce, from, to, sourcePort, port }: TcpProbe, flag: "syn" | "rst"): Uint8Array {
  const source = { address: ipBytes(from), port: sourcePort }
  const destination = { address: ipBytes(to), port }
  if (flag === "rst") return tcpPacket(source, destination, TCP_FLAGS.rst, mark + 1)
  return tcpPacket(source, destination, TCP_FLAGS.syn, mark, nonce)
}

export interface ProbeHeaders {
  /** True for a SYN-ACK or a reset that answers a probe. */
  isAnswer: boolean
  /** The source address, in four or sixteen bytes. */
  from: Uint8Array
  /** The probe's source port, which is the destination port of an answer. */
  probePort: number
  /** The probe's nonce. An answer has none. */
  nonce: number | null
}

/** Reads the headers of a frame that is known to be a probe or an answer to one. */
export function readProbe(frame: Uint8Array): ProbeHeaders {
  const packet = frame.subarray(ETHERNET_BYTES)
  const isIpv6 = readUint16(frame, ETHERNET_BYTES - 2) === ETHERTYPE[6]
  const segment = packet.subarray(isIpv6 ? IP_HEADER_BYTES[6] : ((packet[0] ?? 0) & 0xf) * 4)
  const isTcp = packet[isIpv6 ? 6 : 9] === PROTOCOL.tcp
  const isAnswer = isTcp && ((segment[13] ?? 0) & TCP_FLAGS.ack) !== 0
  const from = isIpv6 ? packet.subarray(8, 24) : packet.subarray(12, 16)
  const nonce = isAnswer ? null : readUint32(segment, NONCE_OFFSETS[isTcp ? "tcp" : "udp"])
  return { isAnswer, from, probePort: readUint16(segment, isAnswer ? 2 : 0), nonce }
}
