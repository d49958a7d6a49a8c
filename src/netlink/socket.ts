/**
 * The rtnetlink socket. rtnetlink does its work inside send(2), so a call returns with the kernel's answer. A socket
 * belongs to the namespace in which it was opened, wherever the thread goes. It sends a request at once; a `Batch`
 * collects them.
 */
import { assert } from "../base/assert.ts"
import {
  AttributeReader,
  forEachMessage,
  malformed,
  MessageWriter,
  NETLINK_REQUEST_MAX_BYTES,
  type ReceivedMessage,
} from "./message.ts"
import { Batch, type BatchSocket, NETLINK_SEND_MAX_REQUESTS, type SendChunk, WRITER_START } from "./batch.ts"
import { LinuxError } from "../linux/errno.ts"
import { close } from "../linux/libc.ts"
import {
  AF_NETLINK,
  bind,
  forceReceiveBuffer,
  getsockname,
  MSG_DONTWAIT,
  MSG_TRUNC,
  openSocket,
  recv,
  send,
  setsockopt,
  SOCK_RAW,
} from "../linux/net/sockets.ts"
import { type MmsgHeaders, mmsgHeaders, recvmmsg } from "../linux/net/recvmmsg.ts"
import type { NamespaceRef } from "../linux/namespaces.ts"
import {
  NETLINK_CAP_ACK,
  NETLINK_EXT_ACK,
  NETLINK_GET_STRICT_CHK,
  NETLINK_ROUTE,
  NLM_F_ACK,
  NLM_F_ACK_TLVS,
  NLM_F_CAPPED,
  NLM_F_DUMP,
  NLM_F_DUMP_INTR,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_HEADER_BYTES,
  NLMSGERR_ATTR_MSG,
  SOL_NETLINK,
} from "./constants.ts"
import { describeRequest } from "./describe.ts"
import { NetlinkError, type QuerySocket, type RequestTarget } from "./request.ts"

/** The maximum size of the requests in one send(2). The kernel's default send buffer takes 200 KiB. */
const NETLINK_SEND_MAX_BYTES = 65_536
const NETLINK_RECEIVE_BUFFER_BYTES = 4_194_304
/** Maximum attempts of a dump that concurrent changes interrupt (NLM_F_DUMP_INTR). */
const NETLINK_DUMP_RETRIES_MAX = 16

export interface NetlinkSocketOptions {
  /** A path (`/run/netns/x`) or an open descriptor; this thread's own namespace if left out. */
  namespace?: NamespaceRef
  /** The netlink family (NETLINK_*), by default NETLINK_ROUTE. */
  family?: number
  /** Renders a refused request for its error message. It is needed for families other than NETLINK_ROUTE. */
  describe?: (request: Uint8Array) => string
}

/** The size of the receive buffer. A dump's parts have up to 32 KiB, but a single object may need more. */
const RECEIVE_BYTES = 262_144
/** An acknowledgement with its extended text and policy has under 400 bytes. */
const ANSWER_SLOT_BYTES = 512
const ANSWER_SLOTS = 64

// All sockets share these buffers, since all calls are synchronous on one thread.
let answers: { slots: MmsgHeaders; view: DataView } | undefined
let receiveBuffer: Uint8Array | undefined

export class NetlinkSocket implements RequestTarget, QuerySocket, BatchSocket {
  #writer: MessageWriter | null = null
  private seq = 0
  private open = true

  private constructor(
    /** The descriptor, bound to its namespace. */
    readonly fd: number,
    private readonly port: number,
    private readonly describe: (request: Uint8Array) => string,
  ) {}

  /** Opens a socket. Throws `LinuxError` if the namespace does not exist or cannot be entered. */
  static open(options: NetlinkSocketOptions = {}): NetlinkSocket {
    return openNetlink(options.family ?? NETLINK_ROUTE, options.namespace, (fd) => {
      forceReceiveBuffer(fd, NETLINK_RECEIVE_BUFFER_BYTES)
      for (const option of [NETLINK_EXT_ACK, NETLINK_CAP_ACK, NETLINK_GET_STRICT_CHK]) {
        setsockopt(fd, SOL_NETLINK, option, 1)
      }
      const port = new DataView(getsockname(fd, SOCKADDR_NL_BYTES).buffer).getUint32(4, true)
      return new NetlinkSocket(fd, port, options.describe ?? describeRequest)
    })
  }

  /** Closes the socket. It may be called twice. */
  close(): void {
    if (!this.open) return
    this.open = false
    close(this.fd)
  }

  [Symbol.dispose](): void {
    this.close()
  }

  /** An empty batch for this socket. */
  batch(): Batch {
    return new Batch(this)
  }

  begin(type: number, flags: number): MessageWriter {
    this.writer.reset()
    this.writer.begin(type, flags | NLM_F_REQUEST, 0)
    return this.writer
  }

  end(): void {
    this.writer.end()
    const failure = this.transact(this.writer)[0]
    if (failure !== undefined) throw failure
  }

  /** The writer for single requests. It is created at first use, since a socket that only sends batches needs none. */
  private get writer(): MessageWriter {
    this.#writer ??= new MessageWriter(NETLINK_REQUEST_MAX_BYTES)
    return this.#writer
  }

  /**
   * Sends all complete messages of a writer, and returns the refusals in order. The kernel answers each refused
   * message, and each message that requests an acknowledgement (netlink_rcv_skb in net/netlink/af_netlink.c). Only the
   * last message of a send requests an acknowledgement, which then covers all messages at half the cost. ENOBUFS
   * reports refusals that did not fit the receive buffer. Throws `LinuxError` if the socket fails; the caller must then
   * read the kernel's state again.
   */
  transact(writer: MessageWriter): NetlinkError[] {
    const failures: NetlinkError[] = []
    for (let position = WRITER_START; ;) {
      const piece = this.nextChunk(writer, position)
      if (piece === null) return failures
      send(this.fd, piece.requests, piece.requests.length)
      failures.push(...this.readAcks(piece))
      position = piece.next
    }
  }

  /** The messages of the next send, with sequence numbers; null if all were sent. */
  nextChunk(writer: MessageWriter, { at, index }: SendChunk["next"]): SendChunk | null {
    assert(this.open, "netlink: the socket is closed")
    const { bytes, position: total } = writer
    if (at >= total) return null
    const view = new DataView(bytes.buffer)
    const firstSeq = (this.seq + 1) >>> 0
    let end = at
    let last = at
    let count = 0
    while (end < total && count < NETLINK_SEND_MAX_REQUESTS) {
      const length = view.getUint32(end, true)
      if (count > 0 && end + length - at > NETLINK_SEND_MAX_BYTES) break
      this.seq = (this.seq + 1) >>> 0
      view.setUint32(end + 8, this.seq, true)
      last = end
      end += (length + 3) & ~3
      count++
    }
    view.setUint16(last + 6, view.getUint16(last + 6, true) | NLM_F_ACK, true)
    return { requests: bytes.subarray(at, end), firstSeq, count, index, next: { at: end, index: index + count } }
  }

  /** Reads the answers to a sent chunk up to that of its last request. Returns the refusals in order. */
  readAcks({ requests, firstSeq, count, index: firstIndex }: SendChunk): NetlinkError[] {
    const failures: NetlinkError[] = []
    if (answers === undefined) {
      const slots = mmsgHeaders(ANSWER_SLOTS, ANSWER_SLOT_BYTES)
      answers = { slots, view: new DataView(slots.arena.buffer) }
    }
    const { slots, view } = answers
    for (let lastAcked = false; !lastAcked;) {
      const received = recvmmsg(this.fd, slots, MSG_DONTWAIT)
      if (received < 0) throw new LinuxError("netlink: missing acknowledgement", -received)
      for (let slot = 0; slot < received; slot++) {
        const at = slot * ANSWER_SLOT_BYTES
        const length = Math.min(slots.length(slot), ANSWER_SLOT_BYTES)
        if (length < NLMSG_HEADER_BYTES + 4) throw malformed(`an acknowledgement of ${length} bytes`)
        const requestIndex = (view.getUint32(at + 8, true) - firstSeq) >>> 0
        // Skip an answer to an earlier request that was abandoned.
        if (requestIndex >= count || view.getUint16(at + 4, true) !== NLMSG_ERROR) continue
        if (requestIndex === count - 1) lastAcked = true
        const error = view.getInt32(at + NLMSG_HEADER_BYTES, true)
        if (error === 0) continue
        const text = extendedText(slots.arena, view, at, length)
        failures.push(
          new NetlinkError(this.describe(nthMessage(requests, requestIndex)), -error, text, firstIndex + requestIndex),
        )
      }
    }
    return failures
  }

  /** Requests one object. Throws `NetlinkError` if it does not exist. */
  get<T>(type: number, build: (writer: MessageWriter) => void, decode: (message: ReceivedMessage) => T): T {
    let result: { value: T } | undefined
    this.request(type, 0, build, (message) => {
      result = { value: decode(message) }
      return true
    })
    if (result === undefined) throw malformed("an answer without the object")
    return result.value
  }

  /**
   * Lists objects of one kind. A dump that was interrupted by a change (NLM_F_DUMP_INTR) is repeated a few times, since
   * an incomplete list would cause wrong repairs.
   */
  dump<T>(
    type: number,
    answer: number,
    build: (writer: MessageWriter) => void,
    decode: (message: ReceivedMessage) => T | null,
  ): T[] {
    for (let attempt = 0; attempt <= NETLINK_DUMP_RETRIES_MAX; attempt++) {
      const found: T[] = []
      const interrupted = this.request(type, NLM_F_DUMP, build, (message) => {
        if (message.type !== answer) return false
        const one = decode(message)
        if (one !== null) found.push(one)
        return false
      })
      if (!interrupted) return found
    }
    throw new LinuxError(`netlink: dump interrupted ${NETLINK_DUMP_RETRIES_MAX} times`, 4)
  }

  /**
   * Sends one request and visits its answers until `visit` returns true or the list ends. Returns true if the dump was
   * interrupted.
   */
  private request(
    type: number,
    flags: number,
    build: (writer: MessageWriter) => void,
    visit: (message: ReceivedMessage) => boolean,
  ): boolean {
    assert(this.open, "netlink: the socket is closed")
    this.seq = (this.seq + 1) >>> 0
    this.writer.reset()
    this.writer.begin(type, flags | NLM_F_REQUEST, this.seq)
    build(this.writer)
    this.writer.end()
    send(this.fd, this.writer.bytes, this.writer.position)
    let finished = false
    let interrupted = false
    while (!finished) {
      const { bytes, length } = this.receive()
      forEachMessage(bytes, length, (message) => {
        if (finished || message.seq !== this.seq || message.port !== this.port) return
        if ((message.flags & NLM_F_DUMP_INTR) !== 0) interrupted = true
        if (message.type === NLMSG_ERROR || message.type === NLMSG_DONE) {
          finished = true
          this.throwIfRefused(message)
        } else if (visit(message)) finished = true
      })
    }
    return interrupted
  }

  private receive(): { bytes: Uint8Array; length: number } {
    receiveBuffer ??= new Uint8Array(RECEIVE_BYTES)
    const length = recv(this.fd, receiveBuffer, MSG_DONTWAIT | MSG_TRUNC)
    if (length < 0) throw new LinuxError("netlink: missing answer", -length)
    if (length > RECEIVE_BYTES) throw malformed(`an answer of ${length} bytes`)
    return { bytes: receiveBuffer, length }
  }

  private throwIfRefused(message: ReceivedMessage): void {
    if (message.end - message.start < 4) {
      if (message.type === NLMSG_DONE) return
      throw malformed("NLMSG_ERROR is shorter than its errno field")
    }
    const error = message.view.getInt32(message.start, true)
    if (error === 0) return
    const at = message.start - NLMSG_HEADER_BYTES
    const text = extendedText(message.bytes, message.view, at, message.end - at)
    throw new NetlinkError(this.describe(this.writer.bytes.subarray(0, this.writer.position)), -error, text, 0)
  }
}

/** The kernel's explanation in the NLMSG_ERROR or NLMSG_DONE message at `at`; empty if there is none. */
function extendedText(bytes: Uint8Array, view: DataView, at: number, length: number): string {
  const flags = view.getUint16(at + 6, true)
  if ((flags & NLM_F_ACK_TLVS) === 0) return ""
  const limit = at + Math.min(view.getUint32(at, true), length)
  let start = at + NLMSG_HEADER_BYTES + 4
  if (view.getUint16(at + 4, true) === NLMSG_ERROR) {
    if (limit - start < NLMSG_HEADER_BYTES) throw malformed("NLMSG_ERROR is shorter than struct nlmsgerr")
    const requestBytes = (flags & NLM_F_CAPPED) !== 0 ? NLMSG_HEADER_BYTES : (view.getUint32(start, true) + 3) & ~3
    start += requestBytes
  }
  return new AttributeReader(bytes, view).setRange(start, limit).find(NLMSGERR_ATTR_MSG)?.string() ?? ""
}

/** The message with this index among consecutive messages. */
function nthMessage(bytes: Uint8Array, index: number): Uint8Array {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  let position = 0
  for (let i = 0; i < index; i++) position += (view.getUint32(position, true) + 3) & ~3
  return bytes.subarray(position, position + view.getUint32(position, true))
}

/** The size of `struct sockaddr_nl`: family, padding, port, groups. A port of 0 lets the kernel choose. */
const SOCKADDR_NL_BYTES = 12

/**
 * Opens and binds a socket of a NETLINK_* family, and passes it to `setUp`. Throws `LinuxError`, with EPROTONOSUPPORT
 * if the kernel lacks the family.
 */
export function openNetlink<T>(family: number, namespace: NamespaceRef | undefined, setUp: (fd: number) => T): T {
  return openSocket({ family: AF_NETLINK, type: SOCK_RAW, protocol: family, namespace }, (fd) => {
    const address = new Uint8Array(SOCKADDR_NL_BYTES)
    address[0] = AF_NETLINK
    bind(fd, address)
    return setUp(fd)
  })
}
