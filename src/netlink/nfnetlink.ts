/**
 * The kernel's netfilter over netlink (include/uapi/linux/netfilter/nfnetlink.h): nf_tables and tracked connections. A
 * transaction is one datagram, taken or refused as a whole; it costs some ten microseconds, where running a program
 * costs ten milliseconds.
 */
import { close as closeInThread, read, write } from "node:fs"
import { LinuxError, nullOnErrno } from "../linux/errno.ts"
import { close } from "../linux/libc.ts"
import { type DatagramHandlers, type DatagramReader, readDatagrams } from "../linux/runtime/readable.ts"
import {
  forceReceiveBuffer,
  forceSendBuffer,
  MSG_DONTWAIT,
  recv,
  send,
  setsockopt,
  SO_RCVBUF,
  SOL_SOCKET,
} from "../linux/net/sockets.ts"
import { runBlocking, slowCall, type Steps } from "../base/steps.ts"
import type { NamespaceRef } from "../linux/namespaces.ts"
import {
  NETLINK_ADD_MEMBERSHIP,
  NETLINK_NETFILTER,
  NETLINK_NO_ENOBUFS,
  NLM_F_ACK,
  NLM_F_APPEND,
  NLM_F_CREATE,
  NLM_F_DUMP,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_HEADER_BYTES,
  SOL_NETLINK,
} from "./constants.ts"
import { openNetlink } from "./socket.ts"
import { forEachMessage } from "./message.ts"
import { type Attribute, bytes, encodedBytes, writeAttributes, attributeOf, attributesOf } from "./nf-attributes.ts"

const NFNL_MSG_BATCH_BEGIN = 0x10
const NFNL_MSG_BATCH_END = 0x11
export const SUBSYSTEM_CONNTRACK = 1
const SUBSYSTEM_NFTABLES = 10
/** The size of `struct nfgenmsg`, which has family, version and resource id. */
const NFGENMSG_BYTES = 4
/** The size of the receive buffer. The kernel's datagrams have 32 KiB at most. */
const RECEIVE_BYTES = 65_536
/**
 * A transaction above this size first enlarges the send buffer. The kernel's default, 208 KiB, can be too small for the
 * rules of a thousand ports.
 */
const SEND_BYTES = 65_536
const ENOBUFS = 105
/**
 * For this time after ovl has deleted an nf_tables object, up to LINGERING_MAX released sockets are left open. Closing
 * any netfilter socket waits an RCU grace period until the kernel has freed the objects of earlier deletions, including
 * other programs' deletions. It holds the transaction lock meanwhile (nft_rcv_nl_event in
 * net/netfilter/nf_tables_api.c).
 */
export const LINGER_MS = 100
const LINGERING_MAX = 256
let lastDeletion = Number.NEGATIVE_INFINITY
let lingering = 0
const received = Buffer.alloc(RECEIVE_BYTES)

/** NFPROTO_INET: IPv4 and IPv6. */
export const FAMILY_INET = 1
export const FAMILY_IPV4 = 2
export const FAMILY_ARP = 3
/** NFPROTO_NETDEV: frames as one device receives or sends them. */
export const FAMILY_NETDEV = 5
/** NFPROTO_BRIDGE: frames as a bridge sees them. */
export const FAMILY_BRIDGE = 7
export const FAMILY_IPV6 = 10

/** NFT_MSG_* of include/uapi/linux/netfilter/nf_tables.h. */
export const NEW_TABLE = 0
export const DELETE_TABLE = 2
export const NEW_CHAIN = 3
export const GET_TABLE = 1
export const GET_CHAIN = 4
export const DELETE_CHAIN = 5
export const NEW_RULE = 6
export const GET_RULE = 7
export const DELETE_RULE = 8
export const NEW_SET = 9
export const GET_SET = 10
export const DELETE_SET = 11
export const NEW_ELEMENT = 12
export const GET_ELEMENT = 13
export const DELETE_ELEMENT = 14
export const GET_GENERATION = 16
/** The attribute NFTA_GEN_ID. */
const GENERATION_ID = 1

/** NFULNL_MSG_CONFIG, its command NFULNL_CFG_CMD_BIND, and NFULA_PAYLOAD (include/uapi/linux/netfilter/nfnetlink_log.h). */
const LOG = { config: 0x401, bind: bytes(1, Uint8Array.of(1)), payload: 9 }

const DELETIONS: ReadonlySet<number> = new Set([DELETE_TABLE, DELETE_CHAIN, DELETE_RULE, DELETE_SET, DELETE_ELEMENT])
/** NLM_F_NONREC: a deletion is refused (EBUSY) if the object is in use or not empty. */
const NLM_F_NONREC = 0x100

export interface NftChange {
  /** The message type, one of NEW_* and DELETE_*. */
  type: number
  attributes: readonly Attribute[]
  /** If true, a deletion is refused with EBUSY if the object is in use or not empty. */
  onlyUnused?: boolean
  /** If true, a new rule is inserted before the chain's other rules. */
  atStart?: boolean
}

/** An object of a dump: its family, and its attributes. */
export interface NetfilterObject {
  family: number
  attributes: Buffer
}

/** A socket to the netfilter of one namespace. */
export class NetfilterSocket {
  /** Takes over an open socket, such as a copy of a descriptor of another process. */
  constructor(readonly fd: number) {}

  /**
   * Runs `run` with a socket in `namespace`; `""` is this thread's own. Throws `LinuxError` EPROTONOSUPPORT if the
   * kernel has no netfilter over netlink.
   */
  static use<T>(namespace: NamespaceRef, run: (socket: NetfilterSocket) => T): T {
    using socket = NetfilterSocket.open(namespace)
    return run(socket)
  }

  /** Runs `run` with a socket in `namespace`. Returns null if the kernel lacks a feature that `run` needs. */
  static useIfSupported<T>(namespace: NamespaceRef, run: (socket: NetfilterSocket) => T): T | null {
    return nullOnErrno(UNSUPPORTED, () => NetfilterSocket.use(namespace, run))
  }

  /** Opens a socket in `namespace`, where `""` is this thread's own. The caller must close it. */
  static open(namespace: NamespaceRef): NetfilterSocket {
    return openNetlink(NETLINK_NETFILTER, namespace === "" ? undefined : namespace, (fd) => new NetfilterSocket(fd))
  }

  /**
   * Passes the packets that rules log to this group to `onDatagram`, from their IP header on. Throws `LinuxError` if
   * another program has the group, or the kernel lacks nfnetlink_log.
   */
  static readLog(group: number, bufferBytes: number, { onDatagram, onFailed }: DatagramHandlers): DatagramReader {
    const onMessages = (datagram: Uint8Array) => {
      for (const { body } of messagesOf(Buffer.from(datagram))) {
        const packet = attributeOf(body.subarray(NFGENMSG_BYTES), LOG.payload)
        if (packet) onDatagram(packet)
      }
    }
    return openNetlink(NETLINK_NETFILTER, undefined, (fd) => {
      setsockopt(fd, SOL_SOCKET, SO_RCVBUF, bufferBytes)
      setsockopt(fd, SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)
      const socket = new NetfilterSocket(fd)
      socket.#send({ type: LOG.config, flags: 0, family: 0, resource: group, attributes: [LOG.bind] })
      const errno = socket.#firstRefusal()
      if (errno !== null) throw new LinuxError("nfnetlink_log", errno)
      return readDatagrams(fd, { onDatagram: onMessages, onFailed })
    })
  }

  close(): void {
    close(this.fd)
  }

  /** Closes the socket without blocking. */
  release(): void {
    if (performance.now() - lastDeletion > LINGER_MS || lingering >= LINGERING_MAX) return this.closeInBackground()
    lingering++
    setTimeout(() => {
      lingering--
      this.closeInBackground()
    }, LINGER_MS).unref()
  }

  /**
   * Closes the socket in another thread, because after a deletion closing waits for an RCU grace period of some ten
   * milliseconds.
   */
  closeInBackground(): void {
    closeInThread(this.fd, () => {})
  }

  [Symbol.dispose](): void {
    this.release()
  }

  /** Joins an NFNLGRP_* group. Afterwards the socket serves only `notifications`. */
  subscribe(group: number, bufferBytes: number): void {
    forceReceiveBuffer(this.fd, bufferBytes)
    setsockopt(this.fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, group)
  }

  /** Yields the notifications that have arrived, reading at most `datagrams` datagrams. */
  *notifications(datagrams: number): Generator<NetfilterObject> {
    // The loop goes on after an empty read, which may be the report of an overrun.
    for (let read = 0; read < datagrams; read++)
      for (const { body } of this.#receive() ?? [])
        yield { family: body.readUInt8(0), attributes: body.subarray(NFGENMSG_BYTES) }
  }

  /** Carries out one nf_tables transaction. Throws the first refusal, a `LinuxError`; nothing has changed then. */
  commit(changes: readonly NftChange[], family: number): void {
    const edge = (type: number) => ({ type, flags: 0, family: 0, resource: SUBSYSTEM_NFTABLES, attributes: [] })
    const requestOf = (change: NftChange): Request => {
      return { type: nftType(change.type), flags: changeFlags(change), family, attributes: change.attributes }
    }
    const batch = encodeRequests([edge(NFNL_MSG_BATCH_BEGIN), ...changes.map(requestOf), edge(NFNL_MSG_BATCH_END)])
    // The send buffer must hold the whole batch, or the send fails with EMSGSIZE. The kernel doubles the requested
    // size.
    if (batch.length > SEND_BYTES) forceSendBuffer(this.fd, batch.length)
    send(this.fd, batch, batch.length)
    if (changes.some(({ type }) => DELETIONS.has(type))) lastDeletion = performance.now()
    const errno = this.#firstRefusal()
    if (errno !== null) throw new LinuxError("nf_tables", errno)
  }

  /**
   * Reads all waiting answers, which are all errors, and returns the first errno. ENOBUFS means that later answers did
   * not fit, and is read before the first answer.
   */
  #firstRefusal(): number | null {
    const errnos: number[] = []
    let length = recv(this.fd, received, MSG_DONTWAIT)
    const isOverrun = length === -ENOBUFS
    if (isOverrun) length = recv(this.fd, received, MSG_DONTWAIT)
    for (; length > 0; length = recv(this.fd, received, MSG_DONTWAIT))
      errnos.push(-received.readInt32LE(NLMSG_HEADER_BYTES))
    return errnos.find((errno) => errno !== 0) ?? (isOverrun ? ENOBUFS : null)
  }

  /** The attributes of the answer to an nf_tables request; null if the kernel refuses it. */
  get(type: number, attributes: readonly Attribute[] = [], family = 0): Buffer | null {
    this.#send({ type: nftType(type), flags: 0, family, attributes })
    const answer = this.#receive()?.[0]
    return answer === undefined || answer.type === NLMSG_ERROR ? null : answer.body.subarray(NFGENMSG_BYTES)
  }

  /**
   * Returns the nf_tables generation, which counts the namespace's transactions, or null if the kernel has no
   * nf_tables.
   */
  generation(): number | null {
    const answer = this.get(GET_GENERATION)
    return (answer && attributesOf(answer).get(GENERATION_ID)?.readUInt32BE(0)) ?? null
  }

  /** The attributes of each nf_tables object of a family; none if what the request names does not exist. */
  dump(type: number, attributes: readonly Attribute[], family: number): Buffer[] {
    const found: Buffer[] = []
    this.list(nftType(type), family, attributes, (object) => found.push(object.attributes))
    return found
  }

  /** Lists objects of any subsystem: `type` is the subsystem in the upper byte, the message in the lower one. */
  list(
    type: number,
    family: number,
    attributes: readonly Attribute[],
    visit: (object: NetfilterObject) => unknown,
  ): void {
    runBlocking(this.listInSteps(type, family, attributes, visit))
  }

  /**
   * Lists objects like `list`, but in steps that can run in another thread, for a dump that keeps the kernel busy.
   * Nothing else may use the socket meanwhile.
   */
  *listInSteps(
    type: number,
    family: number,
    attributes: readonly Attribute[],
    visit: (object: NetfilterObject) => unknown,
  ): Steps<void> {
    const request = { type, flags: NLM_F_DUMP, family, attributes }
    yield* slowCall<unknown>({
      blocking: () => this.#send(request),
      background: () => inThread((done) => write(this.fd, encodeRequests([request]), done)),
    })
    for (;;) {
      const answers = yield* slowCall({ blocking: () => this.#receive(), background: () => this.#receiveInThread() })
      for (const { type: answered, body } of answers ?? []) {
        if (answered === NLMSG_DONE || answered === NLMSG_ERROR) return
        visit({ family: body.readUInt8(0), attributes: body.subarray(NFGENMSG_BYTES) })
      }
      if (answers === null) return
    }
  }

  /** Sends one request of any subsystem; false if the kernel refuses it. */
  request(type: number, family: number, attributes: readonly Attribute[]): boolean {
    this.#send({ type, flags: NLM_F_ACK, family, attributes })
    const answer = this.#receive()?.find((each) => each.type === NLMSG_ERROR)
    return answer !== undefined && answer.body.readInt32LE(0) === 0
  }

  /** Sends requests in one datagram, which the kernel carries out without a pause. Refusals are ignored. */
  requestTogether(requests: readonly Request[]): void {
    this.#send(...requests)
    this.#firstRefusal()
  }

  #send(...requests: Request[]): void {
    const encoded = encodeRequests(requests)
    send(this.fd, encoded, encoded.length)
  }

  /**
   * The messages of the next datagram; null when none is left. The kernel has answered before `send` returns, and goes
   * on with a dump as it is read.
   */
  #receive(): { type: number; body: Buffer }[] | null {
    const length = recv(this.fd, received, MSG_DONTWAIT)
    if (length < NLMSG_HEADER_BYTES) return null
    return messagesOf(Buffer.from(received.subarray(0, length)))
  }

  /** Waits for the next datagram. */
  async #receiveInThread(): Promise<{ type: number; body: Buffer }[]> {
    const datagram = Buffer.allocUnsafe(RECEIVE_BYTES)
    const bytesRead = await inThread((done) => read(this.fd, datagram, 0, RECEIVE_BYTES, null, done))
    return messagesOf(datagram.subarray(0, bytesRead))
  }
}

/** Resolves to the bytes that a `read` or `write` has moved. Importing `promisify` would load all of `node:util`. */
function inThread(start: (done: (error: Error | null, bytes: number) => void) => void): Promise<number> {
  return new Promise((resolve, reject) => start((error, bytes) => (error ? reject(error) : resolve(bytes))))
}

function messagesOf(datagram: Buffer): { type: number; body: Buffer }[] {
  const found: { type: number; body: Buffer }[] = []
  forEachMessage(datagram, datagram.length, ({ type, start, end }) =>
    found.push({ type, body: datagram.subarray(start, end) }),
  )
  return found
}

/** The errors which mean that the kernel lacks nf_tables, or a part of it. */
export const UNSUPPORTED: readonly string[] = ["EPROTONOSUPPORT", "EOPNOTSUPP", "EAFNOSUPPORT"]

interface Request {
  type: number
  flags: number
  family: number
  resource?: number
  attributes: readonly Attribute[]
}

/**
 * Encodes requests into one buffer. Each request has `struct nlmsghdr` and `struct nfgenmsg`, followed by its
 * attributes.
 */
function encodeRequests(requests: readonly Request[]): Buffer {
  const headerBytes = NLMSG_HEADER_BYTES + NFGENMSG_BYTES
  const buffer = Buffer.alloc(requests.reduce((sum, { attributes }) => sum + headerBytes + encodedBytes(attributes), 0))
  let at = 0
  for (const { type, flags, family, resource = 0, attributes } of requests) {
    const end = writeAttributes(buffer, at + headerBytes, attributes)
    buffer.writeUInt32LE(end - at, at)
    buffer.writeUInt16LE(type, at + 4)
    buffer.writeUInt16LE(NLM_F_REQUEST | flags, at + 6)
    buffer.writeUInt8(family, at + 16)
    buffer.writeUInt16BE(resource, at + 18)
    at = end
  }
  return buffer
}

/** Returns the full netlink type of an nf_tables message, as `NetfilterSocket.list` takes it. */
export function nftType(type: number): number {
  return (SUBSYSTEM_NFTABLES << 8) | type
}

/**
 * Returns the netlink flags of a change. NLM_F_ACK is not needed: the kernel reports a refusal anyway, and has done so
 * when `send` returns.
 */
function changeFlags({ type, onlyUnused, atStart }: NftChange): number {
  if (DELETIONS.has(type)) return onlyUnused ? NLM_F_NONREC : 0
  return type === NEW_RULE && !atStart ? NLM_F_CREATE | NLM_F_APPEND : NLM_F_CREATE
}
