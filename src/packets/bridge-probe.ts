/**
 * Builds and recognises the frames that probe a network's bridge. They have the addresses of real endpoints, and a
 * destination MAC of no interface, so the kernel of the receiving workload discards them before its firewall.
 */
import { familyOf, ipBytes } from "../model/addresses/ip.ts"
import {
  concat,
  ETHERNET_BYTES,
  ETHERTYPE,
  IP_HEADER_BYTES,
  ipPacket,
  macBytes,
  PROTOCOL,
  readMacText,
  readUint16,
  transportChecksum,
  uint16,
} from "./fields.ts"
import { all, type Condition, match } from "./filter/condition.ts"
import { PROBE_PORTS, probeFrame } from "./forwarding-probe.ts"

/** The first five bytes of the destination MACs. They must differ from those of the nodes on a transit. */
const MAC_PREFIX = "06:6f:76:70:72"
/** The ports of the TCP and UDP probes. Port 9 is that of the discard service (RFC 863). */
export const BRIDGE_PROBE_PORTS = { sourcePort: PROBE_PORTS[0], port: 9 } as const
/** The port of valid probes on a network that records flows. No program can listen there, so it is not reported. */
export const UNRECORDED_PORT = 0
/** The offsets of TCP's data offset and of the low byte of UDP's length. */
const LENGTH_AT = { tcp: 12, udp: 5 } as const
const ARP_REPLY = [0, 1, 8, 0, 6, 4, 0, 2]
const NEIGHBOUR_ADVERTISEMENT = 136
const ND_HOP_LIMIT = 255

export const IS_BRIDGE_PROBE: Condition = all(match(0, 4, 0x066f_7670), match(4, 1, 0x72))

export interface BridgeProbe {
  /** `neighbour` is an ARP reply or a neighbour advertisement, because the vxlan device would answer a request. */
  kind: "neighbour" | "tcp" | "udp"
  /** Unless this is set, the TCP or UDP header has a wrong length, so that conntrack makes no entry and no flow of it. */
  isValid?: true
  port: number
  macs: { from: string; to: string }
  from: string
  to: string
}

/** Returns one of the 256 destination MACs. */
export function bridgeProbeMac(number: number): string {
  return `${MAC_PREFIX}:${number.toString(16).padStart(2, "0")}`
}

export function isBridgeProbeMac(mac: string): boolean {
  return mac.startsWith(MAC_PREFIX)
}

export function bridgeProbeFrame({ kind, isValid, port, macs, from, to }: BridgeProbe): Uint8Array {
  if (kind !== "neighbour") {
    const frame = probeFrame(macs, { ...BRIDGE_PROBE_PORTS, port, protocol: kind, mark: 0, nonce: 0, from, to })
    return isValid ? frame : frame.with(ETHERNET_BYTES + IP_HEADER_BYTES[familyOf(to)] + LENGTH_AT[kind], 0)
  }
  const sender = macBytes(macs.from)
  const receiver = macBytes(macs.to)
  if (familyOf(to) === 6) return concat(receiver, sender, uint16(ETHERTYPE[6]), advertisement(from, to))
  return concat(receiver, sender, uint16(ETHERTYPE.arp), ARP_REPLY, sender, ipBytes(from), receiver, ipBytes(to))
}

function advertisement(from: string, to: string): Uint8Array {
  const addresses = concat(ipBytes(from), ipBytes(to))
  const message = concat([NEIGHBOUR_ADVERTISEMENT], new Uint8Array(7), ipBytes(from))
  message.set(uint16(transportChecksum(addresses, PROTOCOL.icmp6, message)), 2)
  return ipPacket(addresses, PROTOCOL.icmp6, ND_HOP_LIMIT, message)
}

/** Returns the destination MAC and the protocols of a frame, which identify a probe even if a rule rewrites its fields. */
export function bridgeProbeKey(frame: Uint8Array): string {
  const type = readUint16(frame, ETHERNET_BYTES - 2)
  const protocol = type === ETHERTYPE.arp ? 0 : frame[ETHERNET_BYTES + (type === ETHERTYPE[6] ? 6 : 9)]
  return `${readMacText(frame, 0)} ${type} ${protocol}`
}
