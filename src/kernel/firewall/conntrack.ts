/**
 * Lists, deletes, marks and rewrites the connections that the host's kernel tracks, as conntrack(8) does
 * (include/uapi/linux/netfilter/nfnetlink_conntrack.h). After a deletion the connection's next packet passes the NAT
 * rules again.
 */
import { slowCall, type Steps } from "../../base/steps.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { familyOf, type Ip, parseIp, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import { NLM_F_CREATE, NLM_F_EXCL } from "../../netlink/constants.ts"
import { FAMILY_IPV4, FAMILY_IPV6, NetfilterSocket, SUBSYSTEM_CONNTRACK, UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import {
  type Attribute,
  attributeList,
  attributeOf,
  attributesOf,
  bytes,
  nested,
  number,
} from "../../netlink/nf-attributes.ts"

/** After a change of more published ports than this, all connections are listed once instead of once for each port. */
const FILTERED_LISTS_MAX = 8
const CHANGES_PER_TURN_MAX = 100
const FORMER_TUPLE_KEPT_SECONDS = 10

const NEW = SUBSYSTEM_CONNTRACK << 8
const GET = (SUBSYSTEM_CONNTRACK << 8) | 1
const DELETE = (SUBSYSTEM_CONNTRACK << 8) | 2
const PROTOCOLS: ReadonlyMap<number, TrackedConnection["protocol"]> = new Map([
  [6, "tcp"],
  [17, "udp"],
])
/** The attribute numbers of enum ctattr_type, ctattr_tuple, ctattr_ip and ctattr_l4proto. */
const TUPLE_ORIGINAL = 1
const TUPLE_REPLY = 2
const STATUS = 3
const PROTOCOL_INFO = 4
const NAT_SOURCE = 6
const TIMEOUT = 7
const MARK = 8
const ID = 12
const NAT_DESTINATION = 13
const ZONE = 18
const FILTER = 25
const FILTER_ORIGINAL_FLAGS = 1
const FILTER_REPLY_FLAGS = 2
const TUPLE_IP = 1
const TUPLE_PROTOCOL = 2
const PROTOCOL_NUMBER = 1
const SOURCE_PORT = 2
const DESTINATION_PORT = 3
/** The source and destination of enum ctattr_ip, and the lowest address of enum ctattr_nat, for each family. */
const ADDRESS_TYPES = { 4: { source: 1, destination: 2, nat: 1 }, 6: { source: 3, destination: 4, nat: 4 } } as const
/** The attribute numbers of enum ctattr_nat and ctattr_protonat. */
const NAT_PROTOCOL = 3
const NAT_LOWEST_PORT = 1
/** IPS_SEEN_REPLY of enum ip_conntrack_status. */
const SEEN_REPLY = 2
/** IPS_ASSURED: a UDP flow has gone on after its first answer. */
const ASSURED = 4
/** IPS_CONFIRMED, which the kernel requires in the status of a new entry. */
const CONFIRMED = 8
/** IPS_SRC_NAT and IPS_DST_NAT: an address or a port is rewritten. */
const NAT_BITS = 0x30
/** The attribute numbers of enum ctattr_protoinfo and ctattr_protoinfo_tcp. */
const INFO_TCP = 1
const TCP_STATE = 1
const TCP_FLAGS_ORIGINAL = 4
const TCP_FLAGS_REPLY = 5
/** IP_CT_TCP_FLAG_BE_LIBERAL as flags and mask: a rewritten entry lacks the windows that both ends have announced. */
const BE_LIBERAL = Uint8Array.of(8, 8)
/** IP_CT_TCP_FLAG_CLOSE_INIT: this end has sent the first FIN (include/uapi/linux/netfilter/nf_conntrack_tcp.h). */
const CLOSE_INIT = 4
/** ESTABLISHED, FIN_WAIT and CLOSE_WAIT of enum tcp_conntrack: at least one end still reads. */
const OPEN_STATES = [3, 4, 5]
/** Flags of a filter: the parts of the tuple that must be equal. */
const FILTER_BY_PROTOCOL = 1 << 3
const FILTER_BY_DESTINATION_PORT = 1 << 5

/** Which connections to list. The kernel applies `only` itself from Linux 5.8 on, and ignores it before. */
export interface ConnectionFilter {
  family: 4 | 6
  only: { protocol: "tcp" | "udp"; port: number } | null
}

/** Returns the filters that list all connections of these families. */
export function allConnections(families: readonly (4 | 6)[]): ConnectionFilter[] {
  return families.map((family) => ({ family, only: null }))
}

/** Returns filters that together list all connections to these ports. */
export function connectionFilters(ports: readonly Omit<PublishedPort, "address" | "port">[]): ConnectionFilter[] {
  if (ports.length <= FILTERED_LISTS_MAX && ports.every(({ count }) => count === 1))
    return ports.map(({ protocol, hostPort: port, to }) => ({ family: familyOf(to), only: { protocol, port } }))
  return allConnections([...new Set(ports.map(({ to }) => familyOf(to)))])
}

/**
 * Deletes the connections for which `isStale` returns true, and returns their number (0 on a kernel without
 * CONFIG_NF_CT_NETLINK). Each dump takes ten milliseconds or more, because even with a filter the kernel walks a hash
 * table that all namespaces share.
 */
export function* deleteConnections(
  filters: readonly ConnectionFilter[],
  isStale: (connection: TrackedConnection) => boolean,
  namespace = HOST_NAMESPACE,
): Steps<number> {
  using socket = nullOnErrno(UNSUPPORTED, () => NetfilterSocket.open(namespace))
  if (socket === null) return 0
  let deleted = 0
  for (const filter of filters) {
    // The dump is read to its end first, because a deletion during a dump may make the kernel skip entries.
    for (const { family, key } of yield* list(socket, filter, isStale))
      if (socket.request(DELETE, family, key) && ++deleted % CHANGES_PER_TURN_MAX === 0) yield* nextTurn()
  }
  return deleted
}

export type ConnectionAddresses = Pick<
  TrackedConnection,
  "originalSource" | "originalAddress" | "replyAddress" | "replyDestination"
>

/**
 * Gives each TCP and UDP connection of the host the addresses that `addressesOf` returns for it, and keeps its ports.
 * The kernel cannot change the addresses of an entry, so the entry is deleted and created again. The call blocks.
 *
 * A former original tuple gets an entry without NAT for some seconds. A late packet would otherwise count as a new
 * connection, whose receiver would answer with a reset.
 */
export function rewriteConnections(addressesOf: (connection: TrackedConnection) => ConnectionAddresses | null): void {
  NetfilterSocket.useIfSupported(HOST_NAMESPACE, (socket) => {
    const found: {
      family: number
      attributes: Map<number, Buffer>
      addresses: ConnectionAddresses
      isReaddressed: boolean
    }[] = []
    socket.list(GET, 0, [], ({ family, attributes: encoded }) => {
      const connection = decode(attributesOf(encoded))
      const addresses = connection && connection.protocol !== "other" && addressesOf(connection)
      if (!addresses) return
      const isReaddressed = addresses.originalAddress !== connection.originalAddress
      found.push({ family, attributes: attributesOf(Buffer.from(encoded)), addresses, isReaddressed })
    })
    // On a host with both ends of a path, the entry that sends to a former tuple must change before the one that receives.
    found.sort((a, b) => Number(a.isReaddressed) - Number(b.isReaddressed))
    for (const { family, attributes, addresses, isReaddressed } of found) {
      const former = tupleOf(attributes.get(TUPLE_ORIGINAL)!)
      const original = { ...former, source: addresses.originalSource, destination: addresses.originalAddress }
      const { sourcePort, destinationPort } = tupleOf(attributes.get(TUPLE_REPLY)!)
      const rewritten = [
        ...entryFor(original, attributes),
        translation(NAT_DESTINATION, addresses.replyAddress, sourcePort),
        translation(NAT_SOURCE, addresses.replyDestination, destinationPort),
        bytes(TIMEOUT, attributes.get(TIMEOUT)!),
      ]
      const placeholder = [...entryFor(former, attributes), number(TIMEOUT, FORMER_TUPLE_KEPT_SECONDS)]
      const created = isReaddressed ? [rewritten, placeholder] : [rewritten]
      socket.requestTogether([
        { type: DELETE, flags: 0, family, attributes: keyOf(attributes) },
        ...created.map((entry) => ({ type: NEW, flags: NLM_F_CREATE | NLM_F_EXCL, family, attributes: entry })),
      ])
    }
  })
}

type Tuple = ReturnType<typeof tupleOf>

/**
 * Encodes an entry with the state of the listed one, without its timeout. The reply is the inverse of `original`, to
 * which the kernel applies any translations (ctnetlink_setup_nat in net/netfilter/nf_conntrack_netlink.c).
 */
function entryFor(original: Tuple, listed: Map<number, Buffer>): Attribute[] {
  const { protocol, source, destination, sourcePort, destinationPort } = original
  const inverse = {
    protocol,
    source: destination,
    destination: source,
    sourcePort: destinationPort,
    destinationPort: sourcePort,
  }
  const status = listed.get(STATUS)?.readUInt32BE(0) ?? 0
  const tcp = attributeOf(listed.get(PROTOCOL_INFO) ?? Buffer.alloc(0), INFO_TCP)
  const state = tcp && attributeOf(tcp, TCP_STATE)
  const info = state && [
    bytes(TCP_STATE, state),
    bytes(TCP_FLAGS_ORIGINAL, BE_LIBERAL),
    bytes(TCP_FLAGS_REPLY, BE_LIBERAL),
  ]
  return [
    encodeTuple(TUPLE_ORIGINAL, original),
    encodeTuple(TUPLE_REPLY, inverse),
    number(STATUS, CONFIRMED | (status & (SEEN_REPLY | ASSURED))),
    ...(info ? [nested(PROTOCOL_INFO, [nested(INFO_TCP, info)])] : []),
    ...[MARK, ZONE].flatMap((type) => (listed.has(type) ? bytes(type, listed.get(type)!) : [])),
  ]
}

function encodeTuple(type: number, { protocol, source, destination, sourcePort, destinationPort }: Tuple): Attribute {
  const types = ADDRESS_TYPES[ipOfHex(source).family]
  const addresses = [
    bytes(types.source, Uint8Array.fromHex(source)),
    bytes(types.destination, Uint8Array.fromHex(destination)),
  ]
  const ports = [encodePort(SOURCE_PORT, sourcePort), encodePort(DESTINATION_PORT, destinationPort)]
  return nested(type, [
    nested(TUPLE_IP, addresses),
    nested(TUPLE_PROTOCOL, [bytes(PROTOCOL_NUMBER, Uint8Array.of(protocol)), ...ports]),
  ])
}

function translation(type: number, address: string, port: number): Attribute {
  const lowest = bytes(ADDRESS_TYPES[ipOfHex(address).family].nat, Uint8Array.fromHex(address))
  return nested(type, [lowest, nested(NAT_PROTOCOL, [encodePort(NAT_LOWEST_PORT, port)])])
}

function encodePort(type: number, port: number): Attribute {
  return bytes(type, Uint8Array.of(port >> 8, port & 0xff))
}

/** Calls `visit` for each connection of both families. Throws `LinuxError` if the kernel cannot list them. */
export function* visitConnections(namespace: string, visit: (connection: TrackedConnection) => void): Steps<void> {
  using socket = NetfilterSocket.open(namespace)
  yield* socket.listInSteps(GET, 0, [], ({ attributes }) => {
    const connection = decode(attributesOf(attributes))
    if (connection !== null) visit(connection)
  })
}

/** Deletes all connections of the socket's namespace; false on a kernel without CONFIG_NF_CT_NETLINK. */
export function flushConnections(socket: NetfilterSocket): boolean {
  return socket.request(DELETE, 0, [])
}

/** Lets the event loop do other work. */
export function nextTurn(): Steps<void> {
  return slowCall({ blocking() {}, background: () => new Promise((resolve) => setImmediate(resolve)) })
}

interface Entry {
  family: number
  /**
   * Identifies a conntrack entry: its reply tuple, its zone and its id, as received. The id is a hash of the entry's
   * memory address and original tuple (nf_ct_get_id), so a new connection from the port of a closed one gets the same
   * id.
   */
  key: Attribute[]
}

function* list(
  socket: NetfilterSocket,
  filter: ConnectionFilter,
  isChosen: (connection: TrackedConnection) => boolean,
): Steps<Entry[]> {
  const found: Entry[] = []
  yield* socket.listInSteps(
    GET,
    filter.family === 4 ? FAMILY_IPV4 : FAMILY_IPV6,
    filterAttributes(filter),
    (object) => {
      const attributes = attributesOf(object.attributes)
      const connection = decode(attributes)
      if (connection === null || !isChosen(connection)) return
      found.push({ family: object.family, key: keyOf(attributes) })
    },
  )
  return found
}

function keyOf(attributes: Map<number, Buffer>): Entry["key"] {
  return [TUPLE_REPLY, ZONE, ID].flatMap((part) => {
    const value = attributes.get(part)
    return value === undefined ? [] : [part === TUPLE_REPLY ? nested(part, [value]) : bytes(part, value)]
  })
}

function filterAttributes({ only }: ConnectionFilter): Attribute[] {
  if (only === null) return []
  const protocol = Buffer.from([only.protocol === "tcp" ? 6 : 17])
  const port = Buffer.from([only.port >> 8, only.port & 0xff])
  const tuple = nested(TUPLE_PROTOCOL, [bytes(PROTOCOL_NUMBER, protocol), bytes(DESTINATION_PORT, port)])
  // Unlike other numbers, these flags are in host byte order.
  const flags = Buffer.alloc(4)
  flags.writeUInt32LE(FILTER_BY_PROTOCOL | FILTER_BY_DESTINATION_PORT)
  return [
    nested(TUPLE_ORIGINAL, [tuple]),
    nested(FILTER, [bytes(FILTER_ORIGINAL_FLAGS, flags), number(FILTER_REPLY_FLAGS, 0)]),
  ]
}

function decode(attributes: Map<number, Buffer>): TrackedConnection | null {
  const original = attributes.get(TUPLE_ORIGINAL)
  const reply = attributes.get(TUPLE_REPLY)
  if (original === undefined || reply === undefined) return null
  const originalTuple = tupleOf(original)
  const replyTuple = tupleOf(reply)
  const status = attributes.get(STATUS)?.readUInt32BE(0) ?? 0
  const tcp = tcpStateOf(attributes.get(PROTOCOL_INFO))
  return {
    protocol: PROTOCOLS.get(originalTuple.protocol) ?? "other",
    originalSource: originalTuple.source,
    originalSourcePort: originalTuple.sourcePort,
    originalAddress: originalTuple.destination,
    originalPort: originalTuple.destinationPort,
    replyAddress: replyTuple.source,
    replyPort: replyTuple.sourcePort,
    replyDestination: replyTuple.destination,
    isAnswered: (status & SEEN_REPLY) !== 0,
    isTranslated: (status & NAT_BITS) !== 0,
    openFromPort: tcp?.isOpen ? originalTuple.sourcePort : undefined,
    isServed: tcp ? tcp.isOpen && !tcp.hasServerClosed : (status & ASSURED) !== 0 || (status & SEEN_REPLY) === 0,
  }
}

function tcpStateOf(info: Buffer | undefined): { isOpen: boolean; hasServerClosed: boolean } | null {
  const tcp = info && attributesOf(info).get(INFO_TCP)
  if (!tcp) return null
  const parts = attributesOf(tcp)
  return {
    isOpen: OPEN_STATES.includes(parts.get(TCP_STATE)?.readUInt8(0) ?? 0),
    hasServerClosed: ((parts.get(TCP_FLAGS_REPLY)?.readUInt8(0) ?? 0) & CLOSE_INIT) !== 0,
  }
}

function tupleOf(tuple: Buffer) {
  const parts = attributesOf(tuple)
  // The types of source and destination differ by family; the source's is the lower one.
  const addresses = attributeList(parts.get(TUPLE_IP) ?? Buffer.alloc(0)).sort(([a], [b]) => a - b)
  const ports = attributesOf(parts.get(TUPLE_PROTOCOL) ?? Buffer.alloc(0))
  return {
    protocol: ports.get(PROTOCOL_NUMBER)?.readUInt8(0) ?? 0,
    source: addresses[0]?.[1].toString("hex") ?? "",
    destination: addresses[1]?.[1].toString("hex") ?? "",
    sourcePort: ports.get(SOURCE_PORT)?.readUInt16BE(0) ?? 0,
    destinationPort: ports.get(DESTINATION_PORT)?.readUInt16BE(0) ?? 0,
  }
}

// The functions below find tracked connections that are stale after published ports have changed. The kernel applies
// NAT rules only to the first packet of a connection, so a continuous UDP stream would go to the old target for ever.

/** A tracked connection: the original destination, and the address that replies. */
export interface TrackedConnection {
  protocol: "tcp" | "udp" | "other"
  /** The client's address. All addresses here are in hexadecimal: 8 digits for IPv4, 32 for IPv6. */
  originalSource: string
  originalSourcePort?: number
  originalAddress: string
  originalPort: number
  replyAddress: string
  replyPort: number
  /** Where replies go: the original source, or the address that it was translated to. */
  replyDestination: string
  isAnswered?: boolean
  isTranslated?: boolean
  /** The client's port. It is set only for a TCP connection that is open. */
  openFromPort?: number
  /** True for an open TCP connection that the server has not closed, and for datagrams other than one short exchange. */
  isServed?: boolean
}

export function addressHex(address: string): string {
  const ip = parseIp(address)
  return ip === null ? "" : ip.value.toString(16).padStart(ip.family === 4 ? 8 : 32, "0")
}

export function ipOfHex(hex: string): Ip {
  return { family: hex.length === 8 ? 4 : 6, value: BigInt(`0x${hex || 0}`) }
}

/**
 * Returns a predicate for connections that came in by a port of `changed` and do not lead where `published` says now.
 * `own` are this node's addresses: connections to other hosts are not affected.
 */
export function staleConnections(
  changed: readonly PublishedPort[],
  published: readonly PublishedPort[],
  own: readonly string[],
): (connection: TrackedConnection) => boolean {
  const ours = new Set(own.map(addressHex))
  const targets = new Set(changed.map(({ to }) => addressHex(to)))
  return (connection) => {
    if (!changed.some((each) => cameInBy(each, connection))) return false
    const { originalAddress, originalPort, replyAddress, replyPort } = connection
    const isLocal = ours.has(originalAddress) || /^7f.{6}$/.test(originalAddress)
    const now = published.find((each) => isLocal && cameInBy(each, connection))
    if (now === undefined) return originalAddress !== replyAddress && targets.has(replyAddress)
    const reachesTarget = replyAddress === addressHex(now.to) && replyPort === now.port + (originalPort - now.hostPort)
    return !reachesTarget
  }
}

function cameInBy(port: PublishedPort, { protocol, originalAddress, originalPort }: TrackedConnection): boolean {
  const { hostPort, count, address, to } = port
  if (port.protocol !== protocol || originalPort < hostPort || originalPort >= hostPort + count) return false
  return address === null ? addressHex(to).length === originalAddress.length : addressHex(address) === originalAddress
}

/**
 * Returns a predicate for connections from one of these subnets to other hosts that have no source NAT. They began
 * while the NAT rules were missing, and the kernel would keep them as they are. `own` are this node's addresses.
 */
export function untranslatedConnections(
  subnets: readonly string[],
  own: readonly string[],
): (connection: TrackedConnection) => boolean {
  const ours = new Set(own.map(addressHex))
  const ranges = subnets.map((subnet) => parseSubnet(subnet))
  const isInside = (hex: string) => ranges.some((subnet) => subnetContains(subnet, ipOfHex(hex)))
  return ({ originalSource, originalAddress, replyDestination }) =>
    replyDestination === originalSource &&
    isInside(originalSource) &&
    !isInside(originalAddress) &&
    !ours.has(originalAddress)
}
