/**
 * Builds the tc filters of a guest's tap namespace, without I/O. They decide which frames pass between the guest and
 * the overlay, and which go to the namespace's own IP stack.
 */
import { bareIp, type Family, familyOf, ipBytes, parseSubnet } from "../../model/addresses/ip.ts"
import {
  type GuestAddress,
  guestAddresses,
  type GuestLease,
  type GuestLink,
  isRoutedOnOverlay,
} from "../../model/endpoints/guest.ts"
import { type IngressFilter, keysOf as field, type U32Key } from "../../netlink/ingress.ts"
import { CLIENT_MAC_AT } from "../../packets/dhcp/dhcp4.ts"
import { DHCP_PORTS, routerAddress } from "../../packets/dhcp/frames.ts"
import { ROUTER_SOLICITATION } from "../../packets/dhcp/router-advertisement.ts"
import {
  macBytes,
  maskBytes,
  uint16,
  ETHERTYPE,
  IP_HEADER_BYTES,
  PROTOCOL,
  UDP_HEADER_BYTES,
} from "../../packets/fields.ts"
import { DNS_PORT, GUEST_QUERY_PORTS } from "../../model/dns/queries.ts"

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
export function filtersFromGuest(link: GuestLink, overlay: number): IngressFilter[] {
  const router = ipBytes(routerAddress(link))
  const toRouter = [
    [...icmp(6, NEIGHBOUR_SOLICITATION), ...field(ND_TARGET, router)],
    [...ip(6), ...field(IP[6].destination, router)],
  ]
  const routed = guestAddresses(link).filter((own) => own.hasEgress || isRoutedOnOverlay(own))
  return [
    ...(link.hasDhcp ? leaseRequests(link).map(pass) : []),
    ...(link.ipv6 ? toRouter.map(pass) : []),
    ...routed.flatMap((own) => routingFilters(link, own, overlay)),
    redirectAll(overlay),
  ]
}

/**
 * Matches the guest's DHCP requests and router solicitations in the families for which ovl has a lease. Requests of
 * other MACs, and of DHCP relay agents, are left to the user's own server.
 */
function leaseRequests({ mac, ipv4, ipv6 }: GuestLease): U32Key[][] {
  const dhcp = (family: Family) => udp(family, DHCP_PORTS[family].client, DHCP_PORTS[family].server)
  const client = field(IP_HEADER_BYTES[4] + UDP_HEADER_BYTES + CLIENT_MAC_AT, macBytes(mac))
  return [
    ...(ipv4 ? [[...dhcp(4), ...toSubnet("255.255.255.255", 32), ...client]] : []),
    ...(ipv6 ? [dhcp(6), icmp(6, ROUTER_SOLICITATION)] : []),
  ].map((keys) => [...keys, ...field(ETHERNET.source, macBytes(mac))])
}

/**
 * Returns the filters by which the tap namespace routes what the guest sends from its own address through the gateway.
 */
function routingFilters(lease: GuestLease, own: GuestAddress, overlay: number): IngressFilter[] {
  const family = familyOf(own.address)
  const onLink = [
    [...ip(family), ...toSubnet(bareIp(own.subnet), parseSubnet(own.subnet).prefix)],
    // The gateways of other subnets solicit the guest too, and accept no advertisement that was routed.
    ...(family === 6 && own.otherSubnets.length > 0 ? [icmp(6, NEIGHBOUR_ADVERTISEMENT)] : []),
  ].map((keys) => ({ ...redirectAll(overlay), keys }))
  const routed = pass([
    ...ip(family),
    ...field(ETHERNET.destination, macBytes(lease.gatewayMac)),
    ...field(ETHERNET.source, macBytes(lease.mac)),
    ...field(IP[family].source, ipBytes(own.address)),
  ])
  return [...onLink, routed]
}

/**
 * Returns the filters for frames from the overlay. `ovl ping`, `ovl trace` and the queries of zones are sent from the
 * tap namespace, so it gets a copy of the replies. TCP replies are kept from the guest, which would reset them.
 */
export function filtersFromOverlay(lease: GuestLink, guest: number): IngressFilter[] {
  const arpReply = [...field(ETHERNET.type, uint16(ETHERTYPE.arp)), ...field(ARP_OPERATION, uint16(ARP_REPLY))]
  const replies = guestAddresses(lease).flatMap(({ address }) => {
    const family = familyOf(address)
    // Only echo replies to the guest's own address are copied. The tap namespace would answer replies to hosts behind a
    // routing guest with an error.
    const echoReply = [...icmp(family, ECHO_REPLY[family]), ...field(IP[family].destination, ipBytes(address))]
    return [family === 4 ? arpReply : icmp(6, NEIGHBOUR_ADVERTISEMENT), echoReply]
  })
  const { first, count } = GUEST_QUERY_PORTS
  const asking = lease.hasZones ? guestAddresses(lease) : []
  replies.push(...asking.map(({ address }) => dnsReply(address, PROTOCOL.udp)))
  const byTcp = asking.map(({ address }) => pass(dnsReply(address, PROTOCOL.tcp, first, 0x1_0000 - count)))
  return [
    ...byTcp,
    ...replies.map((keys): IngressFilter => ({ keys, action: "mirror", to: guest })),
    redirectAll(guest),
  ]
}

/** Matches what a DNS server sends to the address. The bits of `portMask` in the destination port must equal `port`. */
function dnsReply(address: string, protocol: number, port = 0, portMask = 0): U32Key[] {
  const family = familyOf(address)
  const ports = field(
    IP_HEADER_BYTES[family],
    [...uint16(DNS_PORT), ...uint16(port)],
    [0xff, 0xff, ...uint16(portMask)],
  )
  return [...transport(family, protocol), ...ports, ...field(IP[family].destination, ipBytes(address))]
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

/** Matches a transport protocol. It excludes IPv4 fragments after the first, which have no transport header. */
function transport(family: Family, protocol: number): U32Key[] {
  const isFirst = family === 4 ? field(IPV4_FRAGMENT_OFFSET, [0, 0], [0x1f, 0xff]) : []
  return [...ip(family), ...field(IP[family].protocol, [protocol]), ...isFirst]
}

function udp(family: Family, from: number, to: number): U32Key[] {
  return [...transport(family, PROTOCOL.udp), ...field(IP_HEADER_BYTES[family], [...uint16(from), ...uint16(to)])]
}

function icmp(family: Family, type: number): U32Key[] {
  return [
    ...transport(family, family === 4 ? PROTOCOL.icmp : PROTOCOL.icmp6),
    ...field(IP_HEADER_BYTES[family], [type]),
  ]
}
