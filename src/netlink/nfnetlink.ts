/**
 * The kernel's netfilter over netlink (include/uapi/linux/netfilter/nfnetlink.h): nf_tables and tracked connections. A
 * transaction is one datagram, taken or refused as a whole; it costs some ten microseconds, where running a program
 * costs ten milliseconds. Numbers in attributes are big-endian.
 */
import { close as closeInThread, read, write } from "node:fs"
import { promisify } from "node:util"
import { LinuxError, nullOnErrno } from "../linux/errno.ts"
import { close } from "../linux/libc.ts"
import {
  forceReceiveBuffer,
  MSG_DONTWAIT,
  recv,
  SO_SNDBUFFORCE,
  SOL_SOCKET,
  send,
  setsockopt,
  trySetsockopt,
} from "../linux/sockets.ts"
import { slowCall, type Steps } from "../base/steps.ts"
import type { NamespaceRef } from "../linux/namespaces.ts"
import {
  NETLINK_ADD_MEMBERSHIP,
  NETLINK_NETFILTER,
  NLA_F_NESTED,
  NLA_TYPE_MASK,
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

const NFNL_MSG_BATCH_BEGIN = 0x10
const NFNL_MSG_BATCH_END = 0x11
export const SUBSYSTEM_CONNTRACK = 1
const SUBSYSTEM_NFTABLES = 10
/** `struct nfgenmsg`: family, version, resource id. */
const NFGENMSG_BYTES = 4
/** The kernel's datagrams have 32 KiB at most. */
const RECEIVE_BYTES = 65_536
/** Send buffer size. The kernel's default, 208 KiB, can be too small for the rules of a thousand ports. */
const SEND_BYTES = 65_536
/** Acknowledgements that fit the default receive buffer, and what the kernel counts for one. */
const ACKS_MAX = 128
const ACK_BYTES = 1_024
/**
 * Closing any netfilter socket waits until the kernel has freed the objects of earlier deletions, also those of other
 * programs: an RCU grace period. It holds the lock of transactions meanwhile (nft_rcv_nl_event in
 * net/netfilter/nf_tables_api.c). So for this time after an own deletion, up to LINGERING_MAX sockets are left open.
 */
export const LINGER_MS = 100
const LINGERING_MAX = 256
let lastDeletion = Number.NEGATIVE_INFINITY
let lingering = 0
const received = Buffer.alloc(RECEIVE_BYTES)

/** NFPROTO_INET: IPv4 and IPv6. */
export const FAMILY_INET = 1
export const FAMILY_IPV4 = 2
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
export const DELETE_SET = 11
export const NEW_ELEMENT = 12
export const GET_ELEMENT = 13
export const DELETE_ELEMENT = 14
export const GET_GENERATION = 16
/** NFTA_GEN_ID. */
const GENERATION_ID = 1

const DELETIONS: ReadonlySet<number> = new Set([DELETE_TABLE, DELETE_CHAIN, DELETE_RULE, DELETE_SET, DELETE_ELEMENT])
/** NLM_F_NONREC: a deletion is refused (EBUSY) if the object is in use or not empty. */
const NLM_F_NONREC = 0x100

export type Attribute = Buffer

export function bytes(type: number, value: Uint8Array): Attribute {
  const attribute = Buffer.alloc((4 + value.length + 3) & ~3)
  attribute.writeUInt16LE(4 + value.length, 0)
  attribute.writeUInt16LE(type, 2)
  attribute.set(value, 4)
  return attribute
}

/** A string with its terminating zero. */
export function text(type: number, value: string): Attribute {
  return bytes(type, Buffer.from(`${value}\0`))
}

export function number(type: number, value: number): Attribute {
  const value32 = Buffer.alloc(4)
  value32.writeInt32BE(value | 0)
  return bytes(type, value32)
}

export function nested(type: number, attributes: readonly Attribute[]): Attribute {
  return bytes(type | NLA_F_NESTED, Buffer.concat(attributes))
}

/** Attributes by type; the last one of a type that occurs several times. */
export function attributesOf(payload: Buffer): Map<number, Buffer> {
  return new Map(attributeList(payload))
}

export function attributeList(payload: Buffer): [number, Buffer][] {
  const found: [number, Buffer][] = []
  for (let at = 0; at + 4 <= payload.length; ) {
    const length = payload.readUInt16LE(at)
    if (length < 4) break
    found.push([payload.readUInt16LE(at + 2) & NLA_TYPE_MASK, payload.subarray(at + 4, at + length)])
    at += (length + 3) & ~3
  }
  return found
}

/** The text of an attribute, without its terminating zeroes; empty if it is absent. */
export function textOf(value: Buffer | undefined): string {
  return value?.toString("utf8").replace(/\0+$/, "") ?? ""
}

export interface NftChange {
  /** One of NEW_* and DELETE_*. */
  type: number
  attributes: readonly Attribute[]
  /** Only for deletions: refused (EBUSY) if the object is in use or not empty. */
  onlyUnused?: boolean
}

/** An object of a dump: its family, and its attributes. */
export interface NetfilterObject {
  family: number
  attributes: Buffer
}

/** A socket to the netfilter of one namespace. */
export class NetfilterSocket {
  readonly #fd: number

  private constructor(fd: number) {
    this.#fd = fd
  }

  /**
   * Runs `run` with a socket in `namespace`; `""` is this thread's own. Throws `LinuxError` EPROTONOSUPPORT if the
   * kernel has no netfilter over netlink.
   */
  static use<T>(namespace: NamespaceRef, run: (socket: NetfilterSocket) => T): T {
    const socket = NetfilterSocket.open(namespace)
    try {
      return run(socket)
    } finally {
      socket.release()
    }
  }

  /** As `use`; null if the kernel lacks what `run` needs. */
  static useIfSupported<T>(namespace: NamespaceRef, run: (socket: NetfilterSocket) => T): T | null {
    return nullOnErrno(UNSUPPORTED, () => NetfilterSocket.use(namespace, run))
  }

  /** As `use`; the caller closes it. */
  static open(namespace: NamespaceRef): NetfilterSocket {
    return openNetlink(NETLINK_NETFILTER, namespace === "" ? undefined : namespace, (fd) => new NetfilterSocket(fd))
  }

  close(): void {
    close(this.#fd)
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

  /** After a deletion, closing waits for an RCU grace period: some ten milliseconds that another thread can spend. */
  closeInBackground(): void {
    closeInThread(this.#fd, () => {})
  }

  /** Joins an NFNLGRP_* group. Afterwards the socket serves only `notifications`. */
  subscribe(group: number): void {
    setsockopt(this.#fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, group)
  }

  /** What has arrived, from up to `datagrams` datagrams. */
  *notifications(datagrams: number): Generator<NetfilterObject> {
    // Goes on after an empty read, which may be the report of an overrun.
    for (let read = 0; read < datagrams; read++)
      for (const { body } of this.#receive() ?? [])
        yield { family: body.readUInt8(0), attributes: body.subarray(NFGENMSG_BYTES) }
  }

  /** Carries out one nf_tables transaction. Throws the first refusal, a `LinuxError`; nothing has changed then. */
  commit(changes: readonly NftChange[], family: number): void {
    const edge = (type: number) => message(type, NLM_F_REQUEST, 0, SUBSYSTEM_NFTABLES, [])
    const batch = Buffer.concat([
      edge(NFNL_MSG_BATCH_BEGIN),
      ...changes.map((change) => message(nftType(change.type), changeFlags(change), family, 0, change.attributes)),
      edge(NFNL_MSG_BATCH_END),
    ])
    // A larger batch is refused with EMSGSIZE. The kernel doubles the number.
    if (batch.length > SEND_BYTES) trySetsockopt(this.#fd, SOL_SOCKET, SO_SNDBUFFORCE, batch.length)
    if (changes.length > ACKS_MAX) forceReceiveBuffer(this.#fd, changes.length * ACK_BYTES)
    send(this.#fd, batch, batch.length)
    if (changes.some(({ type }) => DELETIONS.has(type))) lastDeletion = performance.now()
    let refusal: LinuxError | null = null
    for (let seen = 0; seen < changes.length; ) {
      const answers = this.#receive()
      if (answers === null) break
      for (const { type, body } of answers) {
        if (type !== NLMSG_ERROR) continue
        seen++
        const errno = -body.readInt32LE(0)
        if (errno !== 0) refusal ??= new LinuxError("nf_tables", errno)
      }
    }
    if (refusal !== null) throw refusal
  }

  /** The attributes of the answer to an nf_tables request without attributes; null if the kernel refuses it. */
  get(type: number): Buffer | null {
    this.#send(message(nftType(type), NLM_F_REQUEST, 0, 0, []))
    const answer = this.#receive()?.[0]
    return answer === undefined || answer.type === NLMSG_ERROR ? null : answer.body.subarray(NFGENMSG_BYTES)
  }

  /** Counts the transactions of the namespace; null if the kernel has no nf_tables. */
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
    this.#send(message(type, NLM_F_REQUEST | NLM_F_DUMP, family, 0, attributes))
    for (let answers = this.#receive(); answers !== null; answers = this.#receive()) {
      for (const { type: answered, body } of answers) {
        if (answered === NLMSG_DONE || answered === NLMSG_ERROR) return
        visit({ family: body.readUInt8(0), attributes: body.subarray(NFGENMSG_BYTES) })
      }
    }
  }

  /** As `list`, for a dump that keeps the kernel busy. Nothing else may use the socket meanwhile. */
  *listInSteps(
    type: number,
    family: number,
    attributes: readonly Attribute[],
    visit: (object: NetfilterObject) => unknown,
  ): Steps<void> {
    const request = message(type, NLM_F_REQUEST | NLM_F_DUMP, family, 0, attributes)
    yield* slowCall<unknown>({
      blocking: () => this.#send(request),
      background: () => promisify(write)(this.#fd, request),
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
    this.#send(message(type, NLM_F_REQUEST | NLM_F_ACK, family, 0, attributes))
    const answer = this.#receive()?.find((each) => each.type === NLMSG_ERROR)
    return answer !== undefined && answer.body.readInt32LE(0) === 0
  }

  #send(request: Buffer): void {
    send(this.#fd, request, request.length)
  }

  /**
   * The messages of the next datagram; null when none is left. The kernel has answered before `send` returns, and goes
   * on with a dump as it is read.
   */
  #receive(): { type: number; body: Buffer }[] | null {
    const length = recv(this.#fd, received, MSG_DONTWAIT)
    if (length < NLMSG_HEADER_BYTES) return null
    return messagesOf(Buffer.from(received.subarray(0, length)))
  }

  /** Waits for the next datagram. */
  async #receiveInThread(): Promise<{ type: number; body: Buffer }[]> {
    const datagram = Buffer.allocUnsafe(RECEIVE_BYTES)
    const { bytesRead } = await promisify(read)(this.#fd, datagram, 0, RECEIVE_BYTES, null)
    return messagesOf(datagram.subarray(0, bytesRead))
  }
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

/** `struct nlmsghdr` and `struct nfgenmsg`, then the attributes. */
function message(type: number, flags: number, family: number, resource: number, attributes: readonly Attribute[]) {
  const header = Buffer.alloc(NLMSG_HEADER_BYTES + NFGENMSG_BYTES)
  const body = Buffer.concat(attributes)
  header.writeUInt32LE(header.length + body.length, 0)
  header.writeUInt16LE(type, 4)
  header.writeUInt16LE(flags, 6)
  header.writeUInt8(family, 16)
  header.writeUInt16BE(resource, 18)
  return Buffer.concat([header, body])
}

/** For `NetfilterSocket.list`. */
export function nftType(type: number): number {
  return (SUBSYSTEM_NFTABLES << 8) | type
}

function changeFlags({ type, onlyUnused }: NftChange): number {
  const flags = NLM_F_REQUEST | NLM_F_ACK
  if (DELETIONS.has(type)) return onlyUnused ? flags | NLM_F_NONREC : flags
  return type === NEW_RULE ? flags | NLM_F_CREATE | NLM_F_APPEND : flags | NLM_F_CREATE
}
