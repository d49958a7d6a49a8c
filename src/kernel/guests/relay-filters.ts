/** Which frames a relay passes between guest and overlay, and which it keeps for its own stack. Pure: filters as values. */
import { bareIp, type Family, familyOf, ipBytes, parseSubnet } from "../../model/addresses/ip.ts"
import { type GuestAddress, guestAddresses, type GuestLease } from "../../model/guest.ts"
import type { IngressFilter, U32Key } from "../../netlink/ingress.ts"
import { DHCP_PORTS, routerAddress } from "../../packets/dhcp/frames.ts"
import { ROUTER_SOLICITATION } from "../../packets/dhcp/router-advertisement.ts"
import { type Bytes, macBytes, maskBytes, uint16, ETHERTYPE, IP_HEADER_BYTES, PROTOCOL } from "../../packets/fields.ts"

/** Offsets from the network header. */
const ETHERNET = { destination: -14, source: -8, type: -2 } as const
const IP = { 4: { protocol: 9, source: 12, destination: 16 }, 6: { protocol: 6, source: 8, destination: 24 } } as const
const IPV4_FRAGMENT_OFFSET = 6
const ARP_OPERATION = 6
const ND_TARGET = IP_HEADER_BYTES[6] + 8

const ARP_REPLY = 2
const ECHO_REPLY = { 4: 0, 6: 129 } as const
const NEIGHBOUR_SOLICITATION = 135
const NEIGHBOUR_ADVERTISEMENT = 136

export function redirectAll(to: number): IngressFilter {
  return { keys: [], action: "redirect", to }
}

/** Filters for frames from the guest. Frames sent to `overlay`, an interface index, are subject to anti-spoofing. */
export function filtersFromGuest(lease: GuestLease, overlay: number): IngressFilter[] {
  const router = ipBytes(routerAddress(lease))
  const toRouter = [
    udpTo(6, DHCP_PORTS[6].server),
    icmp(6, ROUTER_SOLICITATION),
    [...icmp(6, NEIGHBOUR_SOLICITATION), ...field(ND_TARGET, router)],
    [...ip(6), ...field(IP[6].destination, router)],
  ]
  return [
    pass([...udpTo(4, DHCP_PORTS[4].server), ...toSubnet("255.255.255.255", 32)]),
    ...(lease.ipv6 ? toRouter.map(pass) : []),
    ...guestAddresses(lease).flatMap((own) => (own.hasEgress ? egressFilters(lease, own, overlay) : [])),
    redirectAll(overlay),
  ]
}

/** The relay routes what the guest sends from its own addresses through the gateway. */
function egressFilters(lease: GuestLease, own: GuestAddress, overlay: number): IngressFilter[] {
  const family = familyOf(own.address)
  const onLink = [own.subnet, ...own.otherSubnets].map((subnet) => ({
    ...redirectAll(overlay),
    keys: [...ip(family), ...toSubnet(bareIp(subnet), parseSubnet(subnet).prefix)],
  }))
  const routed = pass([
    ...ip(family),
    ...field(ETHERNET.destination, macBytes(lease.gatewayMac)),
    ...field(ETHERNET.source, macBytes(lease.mac)),
    ...field(IP[family].source, ipBytes(own.address)),
  ])
  return [...onLink, routed]
}

/** For frames of the overlay. `ovl ping` and `ovl trace` send from the relay, so it gets a copy of the replies. */
export function filtersFromOverlay(lease: GuestLease, guest: number): IngressFilter[] {
  const arpReply = [...field(ETHERNET.type, uint16(ETHERTYPE.arp)), ...field(ARP_OPERATION, uint16(ARP_REPLY))]
  const replies = [
    ...(lease.ipv4 ? [arpReply, icmp(4, ECHO_REPLY[4])] : []),
    ...(lease.ipv6 ? [icmp(6, NEIGHBOUR_ADVERTISEMENT), icmp(6, ECHO_REPLY[6])] : []),
  ]
  return [...replies.map((keys): IngressFilter => ({ keys, action: "mirror", to: guest })), redirectAll(guest)]
}

function pass(keys: U32Key[]): IngressFilter {
  return { keys, action: "pass", to: 0 }
}

function ip(family: Family): U32Key[] {
  return field(ETHERNET.type, uint16(ETHERTYPE[family]))
}

function toSubnet(address: string, prefix: number): U32Key[] {
  const bytes = ipBytes(address)
  return field(IP[familyOf(address)].destination, bytes, maskBytes(prefix, bytes.length))
}

/** Later fragments have no transport header. */
function transport(family: Family, protocol: number): U32Key[] {
  const isFirst = family === 4 ? field(IPV4_FRAGMENT_OFFSET, [0, 0], [0x1f, 0xff]) : []
  return [...ip(family), ...field(IP[family].protocol, [protocol]), ...isFirst]
}

function udpTo(family: Family, port: number): U32Key[] {
  return [...transport(family, PROTOCOL.udp), ...field(IP_HEADER_BYTES[family] + 2, uint16(port))]
}

function icmp(family: Family, type: number): U32Key[] {
  return [
    ...transport(family, family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6),
    ...field(IP_HEADER_BYTES[family], [type]),
  ]
}

function field(offset: number, value: Bytes, mask: Bytes = maskBytes(value.length * 8, value.length)): U32Key[] {
  const word = (bytes: Bytes, at: number) =>
    [0, 1, 2, 3].reduce((sum, index) => sum * 256 + (bytes[at + index] ?? 0), 0)
  return Array.from({ length: Math.ceil(value.length / 4) }, (_, index) => {
    const at = index * 4
    return { offset: offset + at, mask: word(mask, at), value: word(value, at) }
  })
}
