/**
 * Reads all links, addresses and routes of a namespace at once, through a socket that is closed afterwards. Equal
 * states give equal bytes, so a caller that checks a thousand namespaces decodes only those that changed.
 */
import { close } from "../linux/libc.ts"
import { AF_NETLINK, MSG_DONTWAIT, SOCK_CLOEXEC, SOCK_RAW, send, socket } from "../linux/net/sockets.ts"
import { type MmsgHeaders, mmsgHeaders, recvmmsg } from "../linux/net/recvmmsg.ts"
import { withNamespace } from "../linux/namespaces.ts"
import { type Address, decodeAddress } from "./addr.ts"
import {
  IFLA_EXT_MASK,
  NETLINK_ROUTE,
  NLM_F_DUMP,
  NLM_F_DUMP_INTR,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_HEADER_BYTES,
  RTEXT_FILTER_SKIP_STATS,
  RTM_GETADDR,
  RTM_GETLINK,
  RTM_GETROUTE,
  RTM_NEWADDR,
  RTM_NEWLINK,
  RTM_NEWROUTE,
} from "./constants.ts"
import { decodeLink, type Link } from "./link-decode.ts"
import { forEachMessage, MessageWriter } from "./message.ts"
import { decodeRoute, type KernelRoute } from "./route.ts"

export interface NamespaceDump {
  links: Link[]
  addresses: Address[]
  /** Routes of all tables. */
  routes: KernelRoute[]
}

// These are the lengths of `struct ifinfomsg`, `ifaddrmsg` and `rtmsg` in words.
const IFINFOMSG_WORDS = 4
const IFADDRMSG_WORDS = 2
const RTMSG_WORDS = 3
/** The buffer sizes for the whole dump and for each of its parts, which have 32 KiB at most. */
const DUMP_BYTES = 131_072
const PART_BYTES = 32_768
const PARTS = 4
/** The offset of `nlmsg_pid`, the socket's port number, which differs for every socket. */
const PORT_OFFSET = 12

interface Buffers {
  requests: Uint8Array[]
  parts: MmsgHeaders
  partsView: DataView
  bytes: Uint8Array
  view: DataView
}

let buffers: Buffers | undefined

function allocateBuffers(): Buffers {
  const parts = mmsgHeaders(PARTS, PART_BYTES)
  const bytes = new Uint8Array(DUMP_BYTES)
  const view = new DataView(bytes.buffer)
  // Each request covers all address families, because each further request would add a tenth to the time.
  const requests = [
    dumpRequest(RTM_GETLINK, IFINFOMSG_WORDS),
    dumpRequest(RTM_GETADDR, IFADDRMSG_WORDS),
    dumpRequest(RTM_GETROUTE, RTMSG_WORDS),
  ]
  return { requests, parts, partsView: new DataView(parts.arena.buffer), bytes, view }
}

/** A request for all objects: its fixed header is all zero. */
function dumpRequest(type: number, words: number): Uint8Array {
  const writer = new MessageWriter(0)
  writer.begin(type, NLM_F_REQUEST | NLM_F_DUMP, type)
  for (let word = 0; word < words; word++) writer.u32(0)
  if (type === RTM_GETLINK) writer.attributeU32(IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS)
  writer.end()
  return writer.bytes.slice(0, writer.position)
}

/**
 * Dumps the namespace of an open descriptor. The bytes are valid until the next call. Returns null if the state is too
 * large or changed during the dump; the caller must then read it object by object.
 */
export function dumpNamespace(namespace: number): Uint8Array | null {
  buffers ??= allocateBuffers()
  const fd = withNamespace(namespace, () => socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE))
  try {
    let end = 0
    for (const request of buffers.requests) {
      send(fd, request, request.length)
      const next = receiveDump(fd, buffers, end)
      if (next === null) return null
      end = next
    }
    return buffers.bytes.subarray(0, end)
  } finally {
    close(fd)
  }
}

/** Appends an answer at `start` and clears what differs between sockets. Returns its end, or null on failure. */
function receiveDump(fd: number, { parts, partsView, bytes, view }: Buffers, start: number): number | null {
  for (let end = start; ;) {
    const received = recvmmsg(fd, parts, MSG_DONTWAIT)
    for (let part = 0; part < received; part++) {
      const from = part * PART_BYTES
      const length = parts.length(part)
      if (parts.truncated(part) || end + length > DUMP_BYTES) return null
      if (partsView.getUint16(from + 4, true) === NLMSG_DONE) return end
      bytes.set(parts.arena.subarray(from, from + length), end)
      for (const limit = end + length; end < limit;) {
        const size = view.getUint32(end, true)
        if (size < NLMSG_HEADER_BYTES || end + size > limit) return null
        const type = view.getUint16(end + 4, true)
        if (type === NLMSG_ERROR || (view.getUint16(end + 6, true) & NLM_F_DUMP_INTR) !== 0) return null
        if (type === NLMSG_DONE) return end
        view.setUint32(end + PORT_OFFSET, 0, true)
        end += (size + 3) & ~3
      }
    }
    if (received <= 0) return null
  }
}

/** Decodes the bytes of `dumpNamespace`. */
export function decodeNamespaceDump(bytes: Uint8Array): NamespaceDump {
  const dump: NamespaceDump = { links: [], addresses: [], routes: [] }
  forEachMessage(bytes, bytes.length, (message) => {
    if (message.type === RTM_NEWLINK) dump.links.push(decodeLink(message))
    else if (message.type === RTM_NEWADDR) {
      const address = decodeAddress(message)
      if (address !== null) dump.addresses.push(address)
    } else if (message.type === RTM_NEWROUTE) {
      const route = decodeRoute(message)
      if (route !== null) dump.routes.push(route)
    }
  })
  return dump
}
