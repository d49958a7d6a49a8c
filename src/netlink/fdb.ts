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

/** The table that a row is in. */
export type FdbTable = "self" | "master"
/**
 * `permanent` rows of a vxlan device do not age; those of a bridge are the host's own addresses. `static` rows of a
 * bridge do not age. `dynamic` rows age or were learned.
 */
export type FdbState = "permanent" | "static" | "dynamic"

export interface FdbSpec {
  /** Index of the vxlan device, or of the port. */
  index: number
  mac: string
  /** The VTEP, in a vxlan's own table. */
  dst?: string
  /** `self` if left out. Rows are `permanent` on `self`, `static` on `master`. */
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

/**
 * Writes a row and replaces an existing one, also one that the kernel learned. For the all-zero MAC on a vxlan device
 * it sets the only flood destination.
 */
export function replace(target: RequestTarget, row: FdbSpec): void {
  const writer = target.begin(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE)
  const onMaster = row.on === "master"
  const state = STATES[onMaster ? "static" : "permanent"]
  putNdmsg(writer, AF_BRIDGE, row.index, state, onMaster ? NTF_MASTER : NTF_SELF)
  writer.attributeMac(NDA_LLADDR, row.mac)
  if (row.dst !== undefined) writer.attributeAddress(NDA_DST, row.dst)
  target.end()
}

/**
 * Adds a flood destination: another VTEP for the all-zero MAC of a vxlan device, which receives frames without a row.
 * An existing destination is kept.
 */
export function append(target: RequestTarget, row: { index: number; mac: string; dst: string }): void {
  const writer = target.begin(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_APPEND)
  putNdmsg(writer, AF_BRIDGE, row.index, STATES.permanent, NTF_SELF)
  writer.attributeMac(NDA_LLADDR, row.mac)
  writer.attributeAddress(NDA_DST, row.dst)
  target.end()
}

/** Removes a row. ENOENT if it does not exist. */
export function del(target: RequestTarget, row: { index: number; mac: string; dst?: string; on?: FdbTable }): void {
  const writer = target.begin(RTM_DELNEIGH, 0)
  putNdmsg(writer, AF_BRIDGE, row.index, STATES.permanent, row.on === "master" ? NTF_MASTER : NTF_SELF)
  writer.attributeMac(NDA_LLADDR, row.mac)
  if (row.dst !== undefined) writer.attributeAddress(NDA_DST, row.dst)
  target.end()
}

/** The bridge's row for a MAC, whichever port it leads to; null if there is none. `index` is any port of the bridge. */
export function get(socket: QuerySocket, row: { index: number; mac: string }): FdbEntry | null {
  const build = (writer: MessageWriter) => {
    putNdmsg(writer, AF_BRIDGE, row.index, 0, NTF_MASTER)
    writer.attributeMac(NDA_LLADDR, row.mac)
  }
  // EINVAL: the device is no longer a bridge port.
  return nullOnErrno(["ENOENT", "ENODEV", "EINVAL"], () => socket.get(RTM_GETNEIGH, build, decodeFdb))
}

export interface FdbFilter {
  /** Rows of this device, in both tables. */
  index?: number
  /** Rows of this bridge and its ports. */
  bridge?: number
}

/** The rows of both tables. */
export function list(socket: QuerySocket, filter: FdbFilter = {}): FdbEntry[] {
  const build = (writer: MessageWriter) => {
    putNdmsg(writer, AF_BRIDGE, 0, 0, 0)
    if (filter.index !== undefined) writer.attributeU32(NDA_IFINDEX, filter.index)
    if (filter.bridge !== undefined) writer.attributeU32(NDA_MASTER, filter.bridge)
  }
  return socket.dump(RTM_GETNEIGH, RTM_NEWNEIGH, build, (message) => {
    if (filter.index !== undefined && message.view.getInt32(message.start + 4, true) !== filter.index) return null
    return decodeFdb(message)
  })
}

/** Decodes an RTM_NEWNEIGH or RTM_DELNEIGH message of family AF_BRIDGE; null for other families and for no MAC. */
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
    // The bridge sets no flag or NTF_MASTER for its rows, a vxlan device always NTF_SELF.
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
