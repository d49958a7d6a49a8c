/** Sends many requests in as few system calls as possible: ten thousand peers take milliseconds. */
import { assert } from "../base/assert.ts"
import { writeInBackground, writeInParallel } from "../linux/files/parallel-write.ts"
import { NLM_F_REQUEST } from "./constants.ts"
import { MessageWriter, NETLINK_REQUEST_MAX_BYTES } from "./message.ts"
import type { NetlinkError, RequestTarget } from "./request.ts"

/**
 * The maximum number of requests in one send, so that their refusals (1.3 KiB of kernel memory each) fit any receive
 * buffer.
 */
export const NETLINK_SEND_MAX_REQUESTS = 256

/** The byte offset and the index of the next message in a writer. */
interface WriterPosition {
  at: number
  index: number
}
export const WRITER_START: WriterPosition = { at: 0, index: 0 }

/** The requests of one send. */
export interface SendChunk {
  requests: Uint8Array
  firstSeq: number
  count: number
  index: number
  next: WriterPosition
}

/** What a batch needs of its socket. */
export interface BatchSocket {
  readonly fd: number
  transact(writer: MessageWriter): NetlinkError[]
  nextChunk(writer: MessageWriter, position: WriterPosition): SendChunk | null
  readAcks(chunk: SendChunk): NetlinkError[]
}

/**
 * The initial size of a batch's writer. A writer keeps room for the longest request, so a smaller buffer would have to
 * grow at the second request.
 */
const WRITER_BYTES = 2 * NETLINK_REQUEST_MAX_BYTES
/**
 * The writer of the last batch that was sent. It is reused, because allocating a writer takes longer than filling it.
 */
let idleWriter: MessageWriter | null = null

/**
 * Collects requests for one socket. A batch is not a transaction: the kernel still carries out the requests after a
 * refused request.
 */
export class Batch implements RequestTarget {
  #writer: MessageWriter | null = null
  private count = 0

  constructor(private readonly socket: BatchSocket) {}

  private get writer(): MessageWriter {
    if (this.#writer === null) {
      this.#writer = idleWriter ?? new MessageWriter(WRITER_BYTES)
      idleWriter = null
    }
    return this.#writer
  }

  /** The number of waiting requests. */
  get length(): number {
    return this.count
  }

  begin(type: number, flags: number): MessageWriter {
    this.writer.begin(type, flags | NLM_F_REQUEST, 0)
    return this.writer
  }

  end(): void {
    this.writer.end()
    this.count++
  }

  /**
   * Sends all requests, since the kernel continues after a refusal. Returns the refused ones in order, each with its
   * `index` in the batch. The batch is empty afterwards and can be reused.
   */
  send(): NetlinkError[] {
    try {
      return this.socket.transact(this.writer)
    } finally {
      this.clear()
    }
  }

  /**
   * Sends batches of different sockets in parallel and in no defined order, for requests that mostly wait in the
   * kernel. Returns the refusals of each batch. Each batch must fit one send.
   */
  static sendInParallel(batches: readonly Batch[]): (readonly NetlinkError[])[] {
    const chunks = batches.map((batch) => batch.onlyChunk())
    try {
      writeInParallel(chunks)
      return chunks.map(({ batch, chunk }) => batch.socket.readAcks(chunk))
    } finally {
      for (const { batch } of chunks) batch.clear()
    }
  }

  /**
   * Sends batches of different sockets in parallel, while the event loop goes on, and resolves to each batch's
   * refusals. Nothing else may use the sockets until the promise has settled.
   */
  static async sendInBackground(batches: readonly Batch[], signal?: AbortSignal): Promise<(readonly NetlinkError[])[]> {
    const chunks = batches.map((batch) => batch.onlyChunk())
    try {
      await writeInBackground(chunks, signal)
      return chunks.map(({ batch, chunk }) => batch.socket.readAcks(chunk))
    } finally {
      for (const { batch } of chunks) batch.clear()
    }
  }

  private onlyChunk() {
    const chunk = this.socket.nextChunk(this.writer, WRITER_START)
    assert(chunk !== null && chunk.count === this.count, "netlink: a batch for one send is empty, or too large")
    return { fd: this.socket.fd, bytes: chunk.requests, batch: this, chunk }
  }

  private clear(): void {
    this.writer.reset()
    if (this.writer.bytes.length === WRITER_BYTES) idleWriter = this.writer
    this.#writer = null
    this.count = 0
  }

  /**
   * Sends all requests, and throws the first refusal. Errors named in `except` count as success, such as ENOENT for
   * deletions.
   */
  commit(except: readonly string[] = []): void {
    const failure = this.send().find((one) => !except.includes(one.errnoName))
    if (failure !== undefined) throw failure
  }
}
