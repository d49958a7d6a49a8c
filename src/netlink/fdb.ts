/**
 * The forwarding database, as `bridge fdb` shows it. It has two tables, and a MAC may be in both: the vxlan device's
 * own (`self`, MAC to VTEP) and the bridge's (`master`, MAC to port).
 */
import {
  AF_BRIDGE,
  NDA_DST,
  NDA_IFINDEX,
  NDA_LLADDR,
  NDA_MASTER,
  NLM_F_APPEND,
  NLM_F_CREATE,
  NLM_F_REPLACE,
  NTF_MASTER,
  NTF_SELF,
  NUD_NOARP,
  NUD_PERMANENT,
  NUD_REACHABLE,
  NUD_STALE,
  RTM_DELNEIGH,
  RTM_GETNEIGH,
  RTM_NEWNEIGH,
} from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import { NDMSG_BYTES, putNdmsg } from "./neigh.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { nullOnErrno } from "../linux/errno.ts"

/** The FDB that an entry is in: the device's own (`self`) or its bridge's (`master`). */
export type FdbTable = "self" | "master"
/**
 * The state of an FDB entry. `permanent` entries of a vxlan device do not age, and those of a bridge are the host's own
 * addresses. `static` entries of a bridge do not age. `dynamic` entries age or were learned.
 */
export type FdbState = "permanent" | "static" | "dynamic"

export interface FdbSpec {
  /** Index of the vxlan device, or of the port. */
  index: number
  mac: string
  /** The destination VTEP, for an entry in a vxlan device's own FDB. */
  dst?: string
  /** The FDB to write, by default `self`. Entries are `permanent` on `self`, and `static` on `master`. */
  on?: FdbTable
}

export interface FdbEntry {
  index: number
  mac: string
  on: FdbTable
  dst: string | null
  state: FdbState
}

/** The NUD_* bits that `bridge fdb` sends for each state. */
const STATES: Record<"permanent" | "static", number> = {
  permanent: NUD_NOARP | NUD_PERMANENT,
  static: NUD_NOARP | NUD_REACHABLE,
}

function put(target: RequestTarget, type: number, flags: number, row: FdbSpec, state: number): void {
  const writer = target.begin(type, flags)
  putNdmsg(writer, AF_BRIDGE, row.index, state, row.on === "master" ? NTF_MASTER : NTF_SELF)
  writer.attributeMac(NDA_LLADDR, row.mac)
  writer.attributeAddress(NDA_DST, row.dst)
  target.end()
}

/**
 * Writes an FDB entry and replaces an existing entry, even a learned one. For the all-zero MAC on a vxlan device it
 * sets the only flood destination.
 */
export function replace(target: RequestTarget, row: FdbSpec): void {
  put(target, RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, row, row.on === "master" ? STATES.static : STATES.permanent)
}

/**
 * Adds a flood destination: another VTEP for the all-zero MAC of a vxlan device, which receives the frames without an
 * FDB entry. Existing destinations are kept.
 */
export function append(target: RequestTarget, row: { index: number; mac: string; dst: string }): void {
  put(target, RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_APPEND, row, STATES.permanent)
}

/** Removes an FDB entry. Fails with ENOENT if it does not exist. */
export function del(target: RequestTarget, row: FdbSpec): void {
  put(target, RTM_DELNEIGH, 0, row, STATES.permanent)
}

/** Returns the bridge's FDB entry for a MAC, whichever port it leads to, or null. `index` is any port of the bridge. */
export function get(socket: QuerySocket, row: { index: number; mac: string }): FdbEntry | null {
  const build = (writer: MessageWriter) => {
    putNdmsg(writer, AF_BRIDGE, row.index, 0, NTF_MASTER)
    writer.attributeMac(NDA_LLADDR, row.mac)
  }
  // EINVAL means that the device is no longer a bridge port.
  return nullOnErrno(["ENOENT", "ENODEV", "EINVAL"], () => socket.get(RTM_GETNEIGH, build, decodeFdb))
}

export interface FdbFilter {
  /** Lists only the entries of the device with this index, in its own FDB and its bridge's. */
  index?: number
  /** Lists only the entries of the bridge with this index and of its ports. */
  bridge?: number
}

/** Lists the FDB entries of both devices (`self`) and bridges (`master`). */
export function list(socket: QuerySocket, filter: FdbFilter = {}): FdbEntry[] {
  const build = (writer: MessageWriter) => {
    putNdmsg(writer, AF_BRIDGE, 0, 0, 0)
    writer.attributeU32(NDA_IFINDEX, filter.index)
    writer.attributeU32(NDA_MASTER, filter.bridge)
  }
  return socket.dump(RTM_GETNEIGH, RTM_NEWNEIGH, build, (message) => {
    if (filter.index !== undefined && message.view.getInt32(message.start + 4, true) !== filter.index) return null
    return decodeFdb(message)
  })
}

/**
 * Decodes an RTM_NEWNEIGH or RTM_DELNEIGH message of family AF_BRIDGE. Returns null for other families and for a
 * message without a MAC.
 */
export function decodeFdb(message: ReceivedMessage): FdbEntry | null {
  const attributes = attributesAfter(message, NDMSG_BYTES)
  const { view, start } = message
  if (view.getUint8(start) !== AF_BRIDGE) return null
  const state = view.getUint16(start + 8, true)
  const flags = view.getUint8(start + 10)
  let mac: string | null = null
  let dst: string | null = null
  while (attributes.next()) {
    if (attributes.type === NDA_LLADDR) mac = attributes.mac()
    else if (attributes.type === NDA_DST) dst = attributes.address()
  }
  if (mac === null) return null
  return {
    index: view.getInt32(start + 4, true),
    mac,
    // A bridge sets no flag or NTF_MASTER on its entries, and a vxlan device always sets NTF_SELF.
    on: (flags & NTF_SELF) !== 0 ? "self" : "master",
    dst,
    state: stateName(state),
  }
}

function stateName(state: number): FdbState {
  if ((state & NUD_PERMANENT) !== 0) return "permanent"
  if ((state & NUD_NOARP) !== 0) return "static"
  return (state & (NUD_REACHABLE | NUD_STALE)) !== 0 ? "dynamic" : "static"
}
