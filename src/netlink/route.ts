/** Adds, removes, lists and looks up IPv4 and IPv6 routes, like `ip route`. */
import { assert } from "../base/assert.ts"
import { type Family, familyNumber } from "./addr.ts"
import {
  AF_INET,
  AF_INET6,
  NLM_F_APPEND,
  NLM_F_CREATE,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  RT_SCOPE_LINK,
  RT_SCOPE_NOWHERE,
  RT_SCOPE_UNIVERSE,
  RT_TABLE_MAIN,
  RTA_CACHEINFO,
  RTA_DST,
  RTA_GATEWAY,
  RTA_IIF,
  RTA_METRICS,
  RTA_MULTIPATH,
  RTA_OIF,
  RTA_PREFSRC,
  RTA_PRIORITY,
  RTA_SRC,
  RTA_TABLE,
  RTAX_MTU,
  RTM_DELROUTE,
  RTM_GETROUTE,
  RTM_NEWROUTE,
  RTN_UNICAST,
  RTPROT_BOOT,
} from "./constants.ts"
import { AttributeReader, attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { addressBytes, addressFamily, splitPrefix } from "./address-bytes.ts"
import { nullOnErrno } from "../linux/errno.ts"

/** The size of `struct rtmsg`. */
const RTMSG_BYTES = 12
/** RTM_F_CLONED: a cache entry, not a configured route. */
const RTM_F_CLONED = 0x200
const RTM_F_FIB_MATCH = 0x2000

/** rtm_type, as `ip` prints it (include/uapi/linux/rtnetlink.h). */
const TYPES = [
  "none",
  "unicast",
  "local",
  "broadcast",
  "anycast",
  "multicast",
  "blackhole",
  "unreachable",
  "prohibit",
  "throw",
] as const
export type RouteType = (typeof TYPES)[number] | "other"

export interface RouteSpec {
  /** The destination: a prefix such as `10.0.0.0/8`, a single address, or `default`. */
  dst: string
  via?: string
  /** The route's type, by default unicast. */
  type?: "unreachable" | "throw"
  /** The TOS byte of the IPv4 packets to which the route applies. By default it applies to all. */
  tos?: number
  /** Index of the outgoing interface. */
  index?: number
  /** Preferred source address. */
  source?: string
  metric?: number
  table?: number
  mtu?: number
  /** The number that identifies which program added the route. The default is `boot`, as with `ip`. */
  protocol?: number
}

/** Without this flag, an IPv4 lookup names the main table for every route (inet_rtm_getroute in net/ipv4/route.c). */
const RTM_F_LOOKUP_TABLE = 0x1000

export const MAIN_TABLE = RT_TABLE_MAIN

export interface KernelRoute {
  family: Family
  /** The destination with its prefix length, or `default`. */
  dst: string
  via: string | null
  index: number | null
  source: string | null
  metric: number
  table: number
  protocol: number
  type: RouteType
  /** The route's own MTU; omitted if the device's MTU applies. */
  mtu?: number
  /** The TOS byte of the packets to which the route applies; omitted if it applies to all. */
  tos?: number
  /** The paths of a multipath route, whose `via` and `index` are null; empty for others. */
  paths: { via: string | null; index: number }[]
}

function routeFamily(spec: RouteSpec): number {
  if (spec.dst !== "default") return addressFamily(spec.dst)
  if (spec.via !== undefined) return addressFamily(spec.via)
  return AF_INET
}

function put(target: RequestTarget, type: number, flags: number, spec: RouteSpec): void {
  const family = routeFamily(spec)
  const dst = spec.dst === "default" ? null : splitPrefix(spec.dst)
  const deleting = type === RTM_DELROUTE
  // Like `ip`, this uses scope link for a route without a gateway, and any scope for a deletion. Unlike `ip`, it does
  // so for a `throw` route too.
  const isOnLink = spec.via === undefined && spec.type !== "unreachable" && family === AF_INET
  const natural = isOnLink ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE
  const table = spec.table ?? RT_TABLE_MAIN
  assert(table > 0, `netlink: routing table ${table}`)
  const writer = target.begin(type, flags)
  writer.u8(family)
  writer.u8(dst?.length ?? 0)
  writer.u8(0)
  writer.u8(spec.tos ?? 0)
  writer.u8(table < 256 ? table : 0)
  writer.u8(deleting ? 0 : (spec.protocol ?? RTPROT_BOOT))
  writer.u8(deleting ? RT_SCOPE_NOWHERE : natural)
  writer.u8(spec.type ? TYPES.indexOf(spec.type) : deleting ? 0 : RTN_UNICAST)
  writer.u32(0)
  if (dst !== null && dst.length > 0) writer.attributeAddress(RTA_DST, dst.address)
  writer.attributeAddress(RTA_GATEWAY, spec.via)
  writer.attributeU32(RTA_OIF, spec.index)
  writer.attributeAddress(RTA_PREFSRC, spec.source)
  writer.attributeU32(RTA_PRIORITY, spec.metric)
  if (spec.mtu !== undefined) {
    const metrics = writer.nest(RTA_METRICS, 0)
    writer.attributeU32(RTAX_MTU, spec.mtu)
    writer.endNest(metrics)
  }
  if (table >= 256) writer.attributeU32(RTA_TABLE, table)
  target.end()
}

/**
 * Adds a route. Fails with EEXIST if a route to this destination with this metric exists, and with ENETUNREACH if `via`
 * is not on a link.
 */
export function add(target: RequestTarget, spec: RouteSpec): void {
  put(target, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, spec)
}

/** Adds a route, or replaces the route with the same destination and metric. */
export function replace(target: RequestTarget, spec: RouteSpec): void {
  put(target, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, spec)
}

/**
 * Adds a route after the existing routes with the same destination and metric, which take precedence. Fails with EEXIST
 * if this very route exists.
 */
export function append(target: RequestTarget, spec: RouteSpec): void {
  put(target, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_APPEND, spec)
}

/** Deletes a matching route. Fails with ESRCH if there is none. */
export function del(target: RequestTarget, spec: RouteSpec): void {
  put(target, RTM_DELROUTE, 0, spec)
}

export interface RouteFilter {
  /** Lists only the routes of the interface with this index. */
  index?: number
  /** The routing table to list, by default 254 (main). 255 is the kernel's local table. */
  table?: number | "all"
  family?: Family
  /** Lists the routes for packets with this TOS byte. By default, only the routes for all packets are listed. */
  tos?: number
}

/** The routes of a table, or of all tables. */
export function list(socket: QuerySocket, filter: RouteFilter = {}): KernelRoute[] {
  const table = filter.table ?? RT_TABLE_MAIN
  const families: Family[] = filter.family === undefined ? [4, 6] : [filter.family]
  const found = families.flatMap((family) =>
    socket.dump(RTM_GETROUTE, RTM_NEWROUTE, (writer) => putFamilyFilter(writer, family), decodeRoute),
  )
  return found.filter(
    (route) =>
      (table === "all" || route.table === table) &&
      route.tos === filter.tos &&
      (filter.index === undefined || route.index === filter.index),
  )
}

/**
 * Writes the header of a dump of routes or routing rules. It names no table, because the kernel answers ENOENT for a
 * table that was never used.
 */
export function putFamilyFilter(writer: MessageWriter, family: Family): void {
  writer.u32(familyNumber(family))
  writer.u32(0)
  writer.u32(0)
}

/** Decodes an RTM_NEWROUTE or RTM_DELROUTE message; null for other families and for cache entries. */
export function decodeRoute(message: ReceivedMessage): KernelRoute | null {
  const attributes = attributesAfter(message, RTMSG_BYTES)
  const { view, start } = message
  const family = view.getUint8(start)
  if (family !== AF_INET && family !== AF_INET6) return null
  if ((view.getUint32(start + 8, true) & RTM_F_CLONED) !== 0) return null
  const length = view.getUint8(start + 1)
  const route: KernelRoute = {
    family: family === AF_INET ? 4 : 6,
    dst: "default",
    via: null,
    index: null,
    source: null,
    metric: 0,
    table: view.getUint8(start + 4),
    protocol: view.getUint8(start + 5),
    type: TYPES[view.getUint8(start + 7)] ?? "other",
    paths: [],
  }
  const tos = view.getUint8(start + 3)
  if (tos !== 0) route.tos = tos
  while (attributes.next()) {
    if (attributes.type === RTA_DST) route.dst = `${attributes.address()}/${length}`
    else if (attributes.type === RTA_GATEWAY) route.via = attributes.address()
    else if (attributes.type === RTA_OIF) route.index = attributes.u32()
    else if (attributes.type === RTA_PREFSRC) route.source = attributes.address()
    else if (attributes.type === RTA_PRIORITY) route.metric = attributes.u32()
    else if (attributes.type === RTA_TABLE) route.table = attributes.u32()
    else if (attributes.type === RTA_MULTIPATH) route.paths = decodePaths(message, attributes.start, attributes.end)
    else if (attributes.type === RTA_METRICS) route.mtu = mtuOf(attributes.nested())
  }
  return route
}

function mtuOf(metrics: AttributeReader): number | undefined {
  return metrics.find(RTAX_MTU)?.u32()
}

/** The size of `struct rtnexthop` (length, flags, hops, interface index), which its attributes follow. */
const RTNEXTHOP_BYTES = 8

function decodePaths({ bytes, view }: ReceivedMessage, start: number, end: number): KernelRoute["paths"] {
  const paths: KernelRoute["paths"] = []
  for (let at = start; at + RTNEXTHOP_BYTES <= end;) {
    const length = view.getUint16(at, true)
    if (length < RTNEXTHOP_BYTES) break
    const attributes = new AttributeReader(bytes, view).setRange(at + RTNEXTHOP_BYTES, at + length)
    const via = attributes.find(RTA_GATEWAY)?.address() ?? null
    paths.push({ via, index: view.getInt32(at + 4, true) })
    at += (length + 3) & ~3
  }
  return paths
}

/** The result of a route lookup, as `ip route get` prints it. */
export interface RouteLookup {
  /** Index of the outgoing interface. */
  index: number
  via: string | null
  /** The source address that the kernel chooses; null if the lookup gave a source. */
  source: string | null
  /** The route's MTU in bytes; null if it has none and the interface's applies. */
  mtu: number | null
  /** True if the MTU comes from a router's "fragmentation needed" (RFC 1191), and expires. */
  learned: boolean
}

/** The errors of a lookup that finds no route. EXDEV means that rp_filter refuses the source. */
const UNREACHABLE_ERRORS = ["ENETUNREACH", "EHOSTUNREACH", "EINVAL", "EADDRNOTAVAIL", "EACCES", "EXDEV"]
/** The offset of `rta_expires` in `struct rta_cacheinfo`. */
const EXPIRES_OFFSET = 8

/**
 * Looks up the route from one of this host's addresses (any, if `from` is null) to another address, and returns null if
 * there is none. If `iif` is given, it looks up the route of another host's packet that arrives at the interface with
 * this index.
 */
export function get(socket: QuerySocket, to: string, from: string | null, iif?: number): RouteLookup | null {
  const family = addressFamily(to)
  const bits = addressBytes(to) * 8
  const build = (writer: MessageWriter) => {
    writer.u8(family)
    writer.u8(bits)
    writer.u8(from === null ? 0 : bits)
    for (let byte = 3; byte < RTMSG_BYTES; byte++) writer.u8(0)
    writer.attributeAddress(RTA_DST, to)
    if (from !== null) writer.attributeAddress(RTA_SRC, from)
    writer.attributeU32(RTA_IIF, iif)
  }
  return nullOnErrno(UNREACHABLE_ERRORS, () => socket.get(RTM_GETROUTE, build, decodeLookup))
}

/**
 * The configured route that a packet to the address takes, as `ip route get fibmatch` prints it; null if there is none.
 */
export function match(socket: QuerySocket, to: string): KernelRoute | null {
  const build = (writer: MessageWriter) => {
    writer.u8(addressFamily(to))
    writer.u8(addressBytes(to) * 8)
    writer.u16(0)
    writer.u32(0)
    writer.u32(RTM_F_FIB_MATCH | (addressBytes(to) === 4 ? RTM_F_LOOKUP_TABLE : 0))
    writer.attributeAddress(RTA_DST, to)
  }
  return nullOnErrno([...UNREACHABLE_ERRORS, "EOPNOTSUPP"], () => socket.get(RTM_GETROUTE, build, decodeRoute))
}

function decodeLookup(message: ReceivedMessage): RouteLookup | null {
  const attributes = attributesAfter(message, RTMSG_BYTES)
  let index: number | null = null
  let mtu: number | null = null
  let via: string | null = null
  let source: string | null = null
  let learned = false
  while (attributes.next()) {
    if (attributes.type === RTA_OIF) index = attributes.u32()
    else if (attributes.type === RTA_GATEWAY) via = attributes.address()
    else if (attributes.type === RTA_PREFSRC) source = attributes.address()
    else if (attributes.type === RTA_METRICS) mtu = mtuOf(attributes.nested()) ?? null
    else if (attributes.type === RTA_CACHEINFO) {
      learned = message.view.getInt32(attributes.start + EXPIRES_OFFSET, true) !== 0
    }
  }
  return index === null ? null : { index, via, source, mtu, learned: learned && mtu !== null }
}
