/** Filters that send received frames out of another interface: `tc filter ... ingress u32 ... action mirred`. */
import { AF_UNSPEC, NLM_F_CREATE, NLM_F_EXCL } from "./constants.ts"
import { type AttributeReader, attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"

// These constants are from include/uapi/linux/rtnetlink.h, pkt_sched.h, pkt_cls.h and tc_act/tc_mirred.h.
export const RTM_NEWQDISC = 36
const RTM_NEWTFILTER = 44
const RTM_DELTFILTER = 45
const RTM_GETTFILTER = 46
const TC_H_INGRESS = 0xfffffff1
const INGRESS_HANDLE = 0xffff0000
export const TCA_KIND = 1
export const TCA_OPTIONS = 2
const TCA_U32_SEL = 5
const TCA_U32_ACT = 7
const TCA_U32_INDEV = 8
const TC_U32_TERMINAL = 1
const FIRST_ACTION = 1
const TCA_MIRRED_PARMS = 2
const TCA_EGRESS_REDIR = 1
const TCA_EGRESS_MIRROR = 2
const TC_ACT_OK = 0
const TC_ACT_STOLEN = 4
/** ETH_P_ALL in network byte order. */
const ALL_PROTOCOLS = 0x0300
/**
 * The sizes of `struct tcmsg`, `struct tc_u32_sel` without keys, `struct tc_u32_key`, and `tc_gen` at the start of an
 * action.
 */
export const TCMSG_BYTES = 20
const SELECTOR_BYTES = 16
const KEY_BYTES = 16
const ACTION_HEADER_BYTES = 20
/** The offset of `tcm_info`, which has the filter's priority and protocol. */
const INFO_OFFSET = 16

/**
 * A u32 condition: the 32 bits at `offset` from the network header, masked, equal `value`. The Ethernet header begins
 * at -14.
 */
export interface U32Key {
  offset: number
  mask: number
  value: number
}

export interface IngressFilter {
  /** The conditions on the frame, which must all match. */
  keys: readonly U32Key[]
  /**
   * `pass` gives the frame to this namespace's own stack, `redirect` sends it out of the interface `to`, and `mirror`
   * does both.
   */
  action: "pass" | "redirect" | "mirror"
  /** The index of the target interface. It is 0 for `pass`, and after that interface was deleted. */
  to: number
}

/** A filter with its priority. The first filter that matches, in the order of their priorities, decides. */
export interface PlacedFilter extends IngressFilter {
  priority: number
  /** If set, the filter matches only frames that the interface of this name has received. */
  from: string | null
}

/** Returns the u32 keys that match the bytes `value` at an offset. */
export function keysOf(offset: number, value: ArrayLike<number>, mask?: ArrayLike<number>): U32Key[] {
  const word = (bytes: ArrayLike<number>, at: number) =>
    [0, 1, 2, 3].reduce((sum, index) => sum * 256 + (bytes[at + index] ?? 0), 0)
  return Array.from({ length: Math.ceil(value.length / 4) }, (_, index) => {
    const at = index * 4
    return { offset: offset + at, mask: word(mask ?? Array.from(value, () => 0xff), at), value: word(value, at) }
  })
}

export function putHeader(
  writer: MessageWriter,
  index: number,
  { handle = 0, parent = INGRESS_HANDLE, info = 0 } = {},
): void {
  for (const field of [AF_UNSPEC, index, handle, parent, info]) writer.u32(field)
}

/**
 * Replaces all ingress filters of an interface; the first filter that matches decides. During the change a frame meets
 * either the old or the new filters: one list is always complete, and the other is built from its start or removed from
 * its end.
 */
export function replace(socket: QuerySocket & RequestTarget, index: number, filters: readonly IngressFilter[]): void {
  addQdisc(socket, index, "ingress")
  const old = [...new Set(dump(socket, index, INGRESS_HANDLE, priorityOf))].sort((a, b) => a - b)
  const first = old.every((priority) => priority > filters.length) ? 1 : old.at(-1)! + 1
  // Each filter has its own priority, because a frame too short for a key ends the search of its priority
  // (net/sched/cls_u32.c).
  for (const [at, filter] of filters.entries()) add(socket, index, { ...filter, priority: first + at, from: null })
  for (const priority of old.reverse()) del(socket, index, priority)
}

/** Adds the qdisc that holds filters, unless it exists. `clsact` holds filters for both directions. */
export function addQdisc(target: RequestTarget, index: number, kind: "ingress" | "clsact"): void {
  const writer = target.begin(RTM_NEWQDISC, NLM_F_CREATE)
  putHeader(writer, index, { handle: INGRESS_HANDLE, parent: TC_H_INGRESS })
  writer.attributeString(TCA_KIND, kind)
  target.end()
}

export function del(target: RequestTarget, index: number, priority: number, parent = INGRESS_HANDLE): void {
  putHeader(target.begin(RTM_DELTFILTER, 0), index, { parent, info: priority << 16 })
  target.end()
}

export function add(target: RequestTarget, index: number, filter: PlacedFilter, parent = INGRESS_HANDLE): void {
  const writer = target.begin(RTM_NEWTFILTER, NLM_F_CREATE | NLM_F_EXCL)
  putHeader(writer, index, { parent, info: (filter.priority << 16) | ALL_PROTOCOLS })
  writer.attributeString(TCA_KIND, "u32")
  const options = writer.nest(TCA_OPTIONS)
  const selector = writer.nest(TCA_U32_SEL, 0)
  for (const byte of encodeSelector(filter.keys)) writer.u8(byte)
  writer.endNest(selector)
  if (filter.from !== null) writer.attributeString(TCA_U32_INDEV, filter.from)
  if (filter.action !== "pass") putMirred(writer, filter)
  writer.endNest(options)
  target.end()
}

function encodeSelector(keys: readonly U32Key[]): Buffer {
  const selector = Buffer.alloc(SELECTOR_BYTES + keys.length * KEY_BYTES)
  selector.set([TC_U32_TERMINAL, 0, keys.length])
  for (const [index, { mask, value, offset }] of keys.entries()) {
    const at = SELECTOR_BYTES + index * KEY_BYTES
    selector.writeUInt32BE(mask, at)
    selector.writeUInt32BE(value, at + 4)
    selector.writeInt32LE(offset, at + 8)
  }
  return selector
}

function putMirred(writer: MessageWriter, { action, to }: IngressFilter): void {
  const nests = [writer.nest(TCA_U32_ACT), writer.nest(FIRST_ACTION)]
  writer.attributeString(TCA_KIND, "mirred")
  nests.push(writer.nest(TCA_OPTIONS), writer.nest(TCA_MIRRED_PARMS, 0))
  const [verdict, kind] = action === "mirror" ? [TC_ACT_OK, TCA_EGRESS_MIRROR] : [TC_ACT_STOLEN, TCA_EGRESS_REDIR]
  // The fields of `struct tc_mirred` are index, capab, action, refcnt, bindcnt, eaction and ifindex.
  for (const field of [0, 0, verdict, 0, 0, kind, to]) writer.u32(field)
  for (const nest of nests.reverse()) writer.endNest(nest)
}

/** The u32 filters of an interface, by priority. */
export function list(socket: QuerySocket, index: number): IngressFilter[] {
  return listAt(socket, index, INGRESS_HANDLE).map(({ keys, action, to }) => ({ keys, action, to }))
}

export function listAt(socket: QuerySocket, index: number, parent: number): PlacedFilter[] {
  return dump(socket, index, parent, decode)
}

function dump<T>(
  socket: QuerySocket,
  index: number,
  parent: number,
  read: (message: ReceivedMessage) => T | null,
): T[] {
  return socket.dump(RTM_GETTFILTER, RTM_NEWTFILTER, (writer) => putHeader(writer, index, { parent }), read)
}

function priorityOf({ view, start }: ReceivedMessage): number {
  return view.getUint32(start + INFO_OFFSET, true) >>> 16
}

/**
 * Decodes a u32 filter. Returns null for other classifiers, and for the hash tables that are listed between the
 * filters.
 */
function decode(message: ReceivedMessage): PlacedFilter | null {
  const at = (...path: number[]) => descend(attributesAfter(message, TCMSG_BYTES), path)
  const selector = at(TCA_KIND)?.string() === "u32" ? at(TCA_OPTIONS, TCA_U32_SEL)?.copy() : undefined
  if (!selector) return null
  const keys = Array.from({ length: selector[2]! }, (_, index) => {
    const key = selector.subarray(SELECTOR_BYTES + index * KEY_BYTES)
    return { offset: key.readInt32LE(8), mask: key.readUInt32BE(0), value: key.readUInt32BE(4) }
  })
  const match = { keys, priority: priorityOf(message), from: at(TCA_OPTIONS, TCA_U32_INDEV)?.string() ?? null }
  const action = [TCA_OPTIONS, TCA_U32_ACT, FIRST_ACTION]
  if (at(...action, TCA_KIND)?.string() !== "mirred") return { ...match, action: "pass", to: 0 }
  const mirred = at(...action, TCA_OPTIONS, TCA_MIRRED_PARMS)!
    .copy()
    .subarray(ACTION_HEADER_BYTES)
  const isMirror = mirred.readUInt32LE(0) === TCA_EGRESS_MIRROR
  return { ...match, action: isMirror ? "mirror" : "redirect", to: mirred.readUInt32LE(4) }
}

/** The attribute at a path of nested types. */
function descend(reader: AttributeReader, [type, ...rest]: readonly number[]): AttributeReader | null {
  const found = reader.find(type!)
  return found && rest.length > 0 ? descend(found.nested(), rest) : found
}
