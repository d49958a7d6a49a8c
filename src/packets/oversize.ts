/**
 * Handles a guest's packets that exceed the network's MTU. The kernel drops them without a message, so the daemon does
 * what a router would: it fragments them (RFC 791), or tells the sender the MTU (RFC 1191, RFC 8201).
 */
import { ETHERNET_MTU_BYTES } from "../base/limits.ts"
import { familyOf, parseSubnet, subnetContains, ipBytes } from "../model/addresses/ip.ts"
import { checksum } from "../model/diagnostics/icmp-echo.ts"
import { type GuestAddress, guestAddresses, type GuestLink } from "../model/endpoints/guest.ts"
import { ipFrame, routerAddress } from "./dhcp/frames.ts"
import {
  concat,
  ETHERNET_BYTES,
  ETHERTYPE,
  PROTOCOL,
  readMacText,
  readUint16,
  uint16,
  withUdpChecksum,
} from "./fields.ts"
import { all, any, type Condition, conditionOf, hasMac, longerThan, not, UNTAGGED } from "./filter/condition.ts"
import { parseFilter } from "./filter/expression.ts"

/**
 * Links pass frames that exceed their MTU by the size of a VLAN tag, even if the frame has no tag
 * (`is_skb_forwardable`).
 */
const VLAN_TAG_BYTES = 4
const DONT_FRAGMENT = 0x4000
const MORE_FRAGMENTS = 0x2000
const FRAGMENT_OFFSET = 0x1fff
/** The ICMP type and code of "fragmentation needed" and "packet too big". */
const TOO_BIG = { 4: [3, 4], 6: [2, 0] } as const
const QUOTED_BYTES = 256
const SOURCE_AT = { 4: 12, 6: 8 } as const

/**
 * Returns the filter condition for a guest's oversized IP frames. Frames beyond Ethernet's MTU are left out, because
 * they are segmented later or have not reached the tap namespace.
 */
export function oversizeCondition(link: GuestLink): Condition {
  const exceeds = (mtu: number) => longerThan(ETHERNET_BYTES + mtu)
  const fitsEgress = all(
    hasMac("dst", link.gatewayMac),
    any(guestAddresses(link).flatMap((own) => (own.hasEgress ? isOutside(own) : []))),
    not(exceeds(link.egressMtu)),
  )
  const isIp = conditionOf(parseFilter("ip or ip6"))
  return all(exceeds(link.mtu), not(exceeds(ETHERNET_MTU_BYTES)), UNTAGGED, isIp, not(fitsEgress))
}

function isOutside({ subnet, otherSubnets }: GuestAddress): Condition {
  const onLink = [subnet, ...otherSubnets].map((each) => `dst net ${each}`).join(" or ")
  return conditionOf(parseFilter(`${familyOf(subnet) === 4 ? "ip" : "ip6"} and not (${onLink})`))
}

/**
 * Handles a frame that matches `oversizeCondition`. Returns an ICMP error for the guest, fragments for the network, or
 * neither. Never throws.
 */
export function answerOversize(frame: Uint8Array, link: GuestLink): { error?: Uint8Array; fragments?: Uint8Array[] } {
  const family = readUint16(frame, 12) === ETHERTYPE[4] ? 4 : 6
  const ip = frame.subarray(ETHERNET_BYTES)
  const at = SOURCE_AT[family]
  const size = family === 4 ? 4 : 16
  const source = ip.subarray(at, at + size)
  const destination = ip.subarray(at + size, at + 2 * size)
  const own = family === 4 ? link.ipv4 : link.ipv6
  const to = { family, value: BigInt(`0x${destination.toHex()}`) } as const
  const isRouted = own && readMacText(frame, 0) === link.gatewayMac && !subnetContains(parseSubnet(own.subnet), to)
  if (!isRouted && ip.length <= link.mtu + VLAN_TAG_BYTES) return {}
  // IPv4 has no errors for multicast and broadcast (RFC 1122, 3.2.2).
  const isGroup = (frame[0]! & 1) === 1
  if (family === 4 && (isGroup || !(readUint16(ip, 6) & DONT_FRAGMENT)))
    return isRouted ? {} : { fragments: fragmentsOf(frame, link.mtu) }
  // The error comes from the destination, so that it passes a reverse path filter, also behind a guest that routes.
  const macs = { mac: readMacText(frame, 6), gatewayMac: isGroup ? link.gatewayMac : readMacText(frame, 0) }
  const addresses = concat(isGroup ? ipBytes(routerAddress(link)) : destination, source)
  const message = concat(TOO_BIG[family], [0, 0, 0, 0], uint16(link.mtu), ip.subarray(0, QUOTED_BYTES))
  return { error: ipFrame(macs, addresses, family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6, message) }
}

/**
 * Fragments an IPv4 frame. TCP yields no fragments, because its MSS is clamped and a large frame may be segmented
 * later.
 */
function fragmentsOf(frame: Uint8Array, mtu: number): Uint8Array[] {
  const ip = frame.subarray(ETHERNET_BYTES)
  const headerBytes = (ip[0]! & 0xf) * 4
  if (ip[9] === PROTOCOL.tcp || readUint16(ip, 2) !== ip.length) return []
  const place = readUint16(ip, 6) & (MORE_FRAGMENTS | FRAGMENT_OFFSET)
  const payload = Buffer.from(ip.subarray(headerBytes))
  if (ip[9] === PROTOCOL.udp && place === 0) {
    // The UDP checksum is computed here, because a guest with offloads leaves it to its device.
    withUdpChecksum(ip.subarray(12, 20), payload)
  }
  const step = (mtu - headerBytes) & ~7
  return Array.from({ length: Math.ceil(payload.length / step) }, (_, index) => {
    const start = index * step
    const end = (index + 1) * step
    const fragment = Buffer.concat([frame.subarray(0, ETHERNET_BYTES + headerBytes), payload.subarray(start, end)])
    const header = fragment.subarray(ETHERNET_BYTES, ETHERNET_BYTES + headerBytes)
    header.set(uint16(fragment.length - ETHERNET_BYTES), 2)
    header.set(uint16((place + start / 8) | (end < payload.length ? MORE_FRAGMENTS : 0)), 6)
    header.set(uint16(checksum(header.fill(0, 10, 12))), 10)
    return fragment
  })
}
