/** A DHCP server (RFC 2131) for one client with a fixed address. It keeps no state. */
import { bareIp, ipBytes, parseSubnet } from "../../model/addresses/ip.ts"
import type { GuestAddress, GuestLease } from "../../model/endpoints/guest.ts"
import { IPV4_GROUPS } from "../../model/routing/router-routes.ts"
import { type Bytes, concat, macBytes, maskBytes, uint16 } from "../fields.ts"
import { dhcpFrame, domainList, INFINITE } from "./frames.ts"
import { isSameList } from "../../base/same-list.ts"

const TYPE = { discover: 1, offer: 2, request: 3, ack: 5, nak: 6, inform: 8 } as const
/** Option codes of RFC 2132, RFC 3397 (119) and RFC 3442 (121). */
const OPTION = {
  pad: 0,
  subnetMask: 1,
  router: 3,
  nameServer: 6,
  hostname: 12,
  mtu: 26,
  requestedAddress: 50,
  leaseTime: 51,
  type: 53,
  serverId: 54,
  clientId: 61,
  searchDomains: 119,
  routes: 121,
  end: 255,
} as const
/** Offsets of the fixed fields (RFC 2131, figure 1). */
const AT = {
  xid: 4,
  secs: 8,
  flags: 10,
  ciaddr: 12,
  yiaddr: 16,
  giaddr: 24,
  chaddr: 28,
  cookie: 236,
  options: 240,
} as const
/** The fields `op`, `htype` and `hlen` of a request and of a reply on Ethernet. */
const BOOTREQUEST = [1, 1, 6]
const BOOTREPLY = [2, 1, 6]
const COOKIE = [99, 130, 83, 99]
const BROADCAST_FLAG = 0x80
const NO_ADDRESS = [0, 0, 0, 0]
const OPTION_MAX_BYTES = 255
/** Replies are padded to this length, because clients may drop shorter messages (RFC 1542, 2.1). */
const MESSAGE_MIN_BYTES = 300
/** The server's identifier on a network without a gateway. Leases never end, so no client needs to reach it. */
const SERVER_WITHOUT_GATEWAY = "169.254.0.67"
export const CLIENT_MAC_AT = AT.chaddr

type Options = ReadonlyMap<number, Uint8Array>

/**
 * Returns the frame with the reply, or null if the message is malformed, comes from another client, or needs no reply.
 */
export function answerDhcp4(message: Uint8Array, lease: GuestLease, own: GuestAddress): Uint8Array | null {
  const options = isRequestOf(message, lease.mac) ? readOptions(message.subarray(AT.options)) : null
  if (options === null) return null
  const ciaddr = message.subarray(AT.ciaddr, AT.yiaddr)
  const type = replyType(options, ciaddr, own)
  if (type === null) return null
  const assigns = type !== TYPE.nak && options.get(OPTION.type)![0] !== TYPE.inform

  const header = replyHeader(message)
  if (type === TYPE.ack) header.set(ciaddr, AT.ciaddr)
  if (assigns) header.set(ipBytes(own.address), AT.yiaddr)
  const reply = concat(
    header,
    option(OPTION.type, [type]),
    option(OPTION.serverId, ipBytes(serverOf(own))),
    option(OPTION.clientId, options.get(OPTION.clientId) ?? []),
    option(OPTION.leaseTime, assigns ? INFINITE : []),
    type === TYPE.nak ? [] : configuration(lease, own),
    [OPTION.end],
  )
  const padding = new Uint8Array(Math.max(0, MESSAGE_MIN_BYTES - reply.length))
  const isBroadcast = type === TYPE.nak || (message[AT.flags]! & BROADCAST_FLAG && isSameList(ciaddr, NO_ADDRESS))
  return dhcpFrame(lease, serverOf(own), ipBytes(isBroadcast ? "255.255.255.255" : own.address), concat(reply, padding))
}

function serverOf({ gateway }: GuestAddress): string {
  return gateway ?? SERVER_WITHOUT_GATEWAY
}

/** Returns true for a DHCP request from this MAC. A request from a DHCP relay agent belongs to another client. */
function isRequestOf(message: Uint8Array, mac: string): boolean {
  const has = (at: number, value: Bytes) => isSameList(message.subarray(at, at + value.length), value)
  return has(0, BOOTREQUEST) && has(AT.cookie, COOKIE) && has(AT.chaddr, macBytes(mac)) && has(AT.giaddr, NO_ADDRESS)
}

/** Parses the options by code. Returns null if an option is truncated. */
function readOptions(bytes: Uint8Array): Options | null {
  const options = new Map<number, Uint8Array>()
  for (let at = 0; at < bytes.length && bytes[at] !== OPTION.end;) {
    if (bytes[at] === OPTION.pad) {
      at++
      continue
    }
    const end = at + 2 + (bytes[at + 1] ?? 0)
    if (end > bytes.length) return null
    options.set(bytes[at]!, bytes.subarray(at + 2, end))
    at = end
  }
  return options
}

/**
 * Returns the type of the reply (RFC 2131, 4.3), or null for no reply. A release or a decline changes nothing, because
 * the address belongs to the endpoint.
 */
function replyType(options: Options, ciaddr: Uint8Array, own: GuestAddress): number | null {
  const type = options.get(OPTION.type)?.[0]
  if (type === TYPE.discover) return TYPE.offer
  const isOwn = isSameList(options.get(OPTION.requestedAddress) ?? ciaddr, ipBytes(own.address))
  if (type === TYPE.inform) return isOwn ? TYPE.ack : null
  const server = options.get(OPTION.serverId)
  if (type !== TYPE.request || (server && !isSameList(server, ipBytes(serverOf(own))))) return null
  return isOwn ? TYPE.ack : TYPE.nak
}

function replyHeader(request: Uint8Array): Uint8Array {
  const header = new Uint8Array(AT.options)
  header.set(BOOTREPLY)
  header.set(request.subarray(AT.xid, AT.secs), AT.xid)
  header.set(request.subarray(AT.flags, AT.ciaddr), AT.flags)
  header.set(request.subarray(AT.chaddr, AT.chaddr + 6), AT.chaddr)
  header.set(COOKIE, AT.cookie)
  return header
}

function configuration(lease: GuestLease, own: GuestAddress): Uint8Array {
  return concat(
    option(OPTION.subnetMask, maskBytes(parseSubnet(own.subnet).prefix, 4)),
    option(OPTION.router, own.router ? ipBytes(own.router) : []),
    option(OPTION.nameServer, own.nameServer ? ipBytes(own.nameServer) : []),
    option(OPTION.hostname, new TextEncoder().encode(lease.hostname)),
    option(OPTION.mtu, uint16(lease.mtu)),
    option(OPTION.searchDomains, own.nameServer ? domainList(lease.searchDomains) : []),
    option(OPTION.routes, routes(own, lease.multicast)),
  )
}

/**
 * Encodes the classless static routes. A client that takes them ignores the router option, so they include the default
 * route.
 */
function routes({ otherSubnets, router }: GuestAddress, isMulticast: boolean): Bytes {
  // Multicast groups need routes of their own only if there is no default route.
  const subnets = [...otherSubnets, ...(isMulticast && router === null ? IPV4_GROUPS : [])]
  if (subnets.length === 0) return []
  const onLink = subnets.map((subnet) => {
    const { prefix } = parseSubnet(subnet)
    return concat([prefix], ipBytes(bareIp(subnet)).subarray(0, Math.ceil(prefix / 8)), NO_ADDRESS)
  })
  return concat(...onLink, router ? [0, ...ipBytes(router)] : [])
}

/** Encodes an option. An empty value yields nothing, and a long value is split into several options (RFC 3396). */
function option(code: number, value: Bytes): Bytes {
  if (value.length === 0) return []
  const first = value.slice(0, OPTION_MAX_BYTES)
  return concat([code, first.length], first, option(code, value.slice(OPTION_MAX_BYTES)))
}
