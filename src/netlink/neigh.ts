/** Manages neighbour entries (address to MAC), like `ip neighbour`. `fdb.ts` has the forwarding database of bridges. */
import { type Family, familyNumber } from "./addr.ts"
import {
  AF_INET,
  AF_INET6,
  NDA_DST,
  NDA_IFINDEX,
  NDA_LLADDR,
  NLM_F_CREATE,
  NLM_F_REPLACE,
  NTF_PROXY,
  NTF_USE,
  NUD_DELAY,
  NUD_FAILED,
  NUD_INCOMPLETE,
  NUD_NOARP,
  NUD_PERMANENT,
  NUD_PROBE,
  NUD_REACHABLE,
  NUD_STALE,
  RTM_DELNEIGH,
  RTM_GETNEIGH,
  RTM_NEWNEIGH,
} from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { addressFamily } from "./address-bytes.ts"

/** The size of `struct ndmsg`. */
export const NDMSG_BYTES = 12

const STATES = {
  none: 0,
  incomplete: NUD_INCOMPLETE,
  reachable: NUD_REACHABLE,
  stale: NUD_STALE,
  delay: NUD_DELAY,
  probe: NUD_PROBE,
  failed: NUD_FAILED,
  noarp: NUD_NOARP,
  permanent: NUD_PERMANENT,
} as const
export type NeighbourState = keyof typeof STATES
const STATE_NAMES = new Map(Object.entries(STATES).map(([name, value]) => [value as number, name as NeighbourState]))

export interface NeighbourSpec {
  /** Interface index. */
  index: number
  ip: string
  mac: string
}

type Row = Pick<NeighbourSpec, "index" | "ip">

export interface Neighbour {
  index: number
  ip: string
  /** The neighbour's MAC, or null while it is unresolved. */
  mac: string | null
  state: NeighbourState
}

/** Writes a `struct ndmsg`: family, padding, index, state, flags, type. */
export function putNdmsg(writer: MessageWriter, family: number, index: number, state: number, flags: number): void {
  writer.u32(family)
  writer.u32(index)
  writer.u16(state)
  writer.u8(flags)
  writer.u8(0)
}

function put(target: RequestTarget, type: number, flags: number, row: Row & { mac?: string }, ndmFlags = 0): void {
  const writer = target.begin(type, flags)
  putNdmsg(writer, addressFamily(row.ip), row.index, ndmFlags === NTF_USE ? 0 : NUD_PERMANENT, ndmFlags)
  writer.attributeAddress(NDA_DST, row.ip)
  writer.attributeMac(NDA_LLADDR, row.mac)
  target.end()
}

/** Writes a permanent neighbour entry, replacing an existing entry. */
export function replace(target: RequestTarget, row: NeighbourSpec): void {
  put(target, RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, row)
}

/** Makes the kernel resolve an existing entry again, as a packet to its address would. */
export function resolve(target: RequestTarget, { index, ip }: Row): void {
  put(target, RTM_NEWNEIGH, 0, { index, ip }, NTF_USE)
}

/** Deletes a neighbour entry. Fails with ENOENT if it does not exist. */
export function del(target: RequestTarget, { index, ip }: Row): void {
  put(target, RTM_DELNEIGH, 0, { index, ip })
}

/** Makes the interface answer ARP or neighbour solicitations for the address, like `ip neighbour add proxy`. */
export function addProxied(target: RequestTarget, { index, ip }: Row): void {
  put(target, RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, { index, ip }, NTF_PROXY)
}

export function delProxied(target: RequestTarget, { index, ip }: Row): void {
  put(target, RTM_DELNEIGH, 0, { index, ip }, NTF_PROXY)
}

export function listProxied(socket: QuerySocket, index: number): string[] {
  const build = (writer: MessageWriter) => putNdmsg(writer, familyNumber(undefined), 0, 0, NTF_PROXY)
  const rows = socket.dump(RTM_GETNEIGH, RTM_NEWNEIGH, build, decodeNeighbour)
  return rows.filter((row) => row.index === index).map(({ ip }) => ip)
}

export interface NeighbourFilter {
  index?: number
  family?: Family
}

/** Lists the neighbour entries of a namespace, or of one interface. */
export function list(socket: QuerySocket, filter: NeighbourFilter = {}): Neighbour[] {
  const build = (writer: MessageWriter) => {
    putNdmsg(writer, familyNumber(filter.family), 0, 0, 0)
    writer.attributeU32(NDA_IFINDEX, filter.index)
  }
  const { index } = filter
  return socket.dump(RTM_GETNEIGH, RTM_NEWNEIGH, build, (message) => {
    // The index is checked before decoding, because older kernels ignore the filter and list the whole namespace.
    if (index !== undefined && message.view.getInt32(message.start + 4, true) !== index) return null
    return decodeNeighbour(message)
  })
}

/** Decodes an RTM_NEWNEIGH or RTM_DELNEIGH message; null for families other than IPv4 and IPv6. */
export function decodeNeighbour(message: ReceivedMessage): Neighbour | null {
  const attributes = attributesAfter(message, NDMSG_BYTES)
  const { view, start } = message
  const family = view.getUint8(start)
  if (family !== AF_INET && family !== AF_INET6) return null
  let ip = ""
  let mac: string | null = null
  while (attributes.next()) {
    if (attributes.type === NDA_DST) ip = attributes.address() ?? ""
    else if (attributes.type === NDA_LLADDR) mac = attributes.mac()
  }
  return {
    index: view.getInt32(start + 4, true),
    ip,
    mac,
    state: STATE_NAMES.get(view.getUint16(start + 8, true)) ?? "none",
  }
}

const RTM_NEWNEIGHTBL = 64
const RTM_GETNEIGHTBL = 66
const NDTA_THRESH3 = 4
const NDTA_CONFIG = 5
const NDTA_STATS = 7

/** The table of one address family, which all namespaces share. */
export interface NeighbourTable {
  family: Family
  entries: number
  limit: number
  /** The number of entries that the kernel has refused since it started. */
  overflows: number
  /** The time since the last forced garbage collection. */
  collectedMsAgo: number
}

export function tables(socket: QuerySocket): NeighbourTable[] {
  return socket.dump(RTM_GETNEIGHTBL, RTM_NEWNEIGHTBL, (writer) => writer.u32(0), decodeTable)
}

/** The offsets are those of `struct ndt_config` and `struct ndt_stats`. Messages about one device have no limit. */
function decodeTable(message: ReceivedMessage): NeighbourTable | null {
  const { view, start } = message
  const family = view.getUint8(start) === AF_INET ? 4 : 6
  const table: NeighbourTable = { family, entries: 0, limit: 0, overflows: 0, collectedMsAgo: 0 }
  const reader = attributesAfter(message, 4)
  const u32 = (offset: number) => view.getUint32(reader.start + offset, true)
  while (reader.next()) {
    if (reader.type === NDTA_THRESH3) table.limit = u32(0)
    if (reader.type === NDTA_CONFIG) Object.assign(table, { entries: u32(4), collectedMsAgo: u32(8) })
    if (reader.type === NDTA_STATS) table.overflows = u32(80)
  }
  return table.limit > 0 ? table : null
}
