/**
 * A connection to another server with a bounded send queue. It reconnects until it is closed. The queue is dropped when
 * a connection attempt fails: Raft repeats what still matters, and outdated messages would only delay the new ones.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Random } from "../../base/random.ts"
import type { Message } from "../../raft/messages.ts"
import type { PeerConnection } from "../peer.ts"
import { encodeRaftMessage, raftMessageLength } from "./message-codec.ts"
import { RAFT_POST_KIND } from "./raft-transport.ts"
import { peerClosed } from "../session/session-errors.ts"

/**
 * Limits of each of the two queues to another server, one for votes, heartbeats and answers, and one for entries.
 * Beyond a limit the oldest appends are dropped, and Raft sends them again.
 */
export const RAFT_QUEUE_MAX_MESSAGES = 4_096
export const RAFT_QUEUE_MAX_BYTES = 16_777_216
/** Limit of the unsent bytes that are handed to the connection, where they can no longer be dropped. */
const RAFT_AHEAD_MAX_BYTES = 1_048_576
/** Delay between connection attempts: doubled each time, with jitter. */
const RAFT_REDIAL_MIN_MS = 50
const RAFT_REDIAL_MAX_MS = 500

export interface RaftSendQueueOptions {
  address: string
  connect: () => Promise<PeerConnection>
  /** Called when the connection has opened. */
  onUp: () => void
  /**
   * Called when connecting has failed (`wasConnected` is false) or the connection has closed, but not after `close()`.
   */
  onDown: (error: OvlError, wasConnected: boolean) => void
  /** Called with the number of messages that were dropped. */
  onDropped: (messages: number) => void
  clock: Clock
  random: Random
}

export class RaftSendQueue {
  #connection: PeerConnection | null = null
  #connectedSince = 0
  #queue: Message[] = []
  #queuedBytes = 0
  /** Connection attempts since the last connection that lasted for a while. */
  #tries = 0
  #waiting: PromiseWithResolvers<PeerConnection> | null = null
  #closed = false
  readonly #redial: Timer

  constructor(private readonly options: RaftSendQueueOptions) {
    this.#redial = new Timer(options.clock, () => this.#dial())
    this.#dial()
  }

  get connected(): boolean {
    return this.#connection !== null
  }

  /** The address of the open connection, or the configured address while no connection is open. */
  get address(): string {
    return this.#connection?.remote.address ?? this.options.address
  }

  /** Bytes that are not sent yet. */
  get queuedBytes(): number {
    return this.#queuedBytes + (this.#connection?.pendingBytes() ?? 0)
  }

  /**
   * Queues a message, and drops older ones beyond the limit. With `atOnce`, the message is written now instead of at the
   * end of the event-loop turn, if the connection has room for it.
   */
  push(message: Message, atOnce = false): void {
    if (this.#closed) return
    this.#queue.push(message)
    this.#queuedBytes += raftMessageLength(message)
    this.#sendQueued(atOnce)
    this.#dropExcess()
  }

  /** The open connection, or the result of the connection attempt in progress. */
  whenConnected(): Promise<PeerConnection> {
    if (this.#connection) return Promise.resolve(this.#connection)
    if (this.#closed) return Promise.reject(peerClosed(this.options.address, "that server is no longer a peer"))
    this.#waiting ??= Promise.withResolvers<PeerConnection>()
    return this.#waiting.promise
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#redial.cancel()
    const connection = this.#connection
    this.#connection = null
    connection?.close()
    this.#queue = []
    this.#queuedBytes = 0
    this.#takeWaiting()?.reject(peerClosed(this.options.address, "that server is no longer a peer"))
  }

  async #dial(): Promise<void> {
    try {
      this.#useConnection(await this.options.connect())
    } catch (thrown) {
      if (!this.#closed) this.#failed(asOvlError(thrown, `connecting to ${this.options.address}`), false)
    }
  }

  #useConnection(connection: PeerConnection): void {
    if (this.#closed) return connection.close()
    this.#connection = connection
    this.#connectedSince = this.options.clock.monotonic()
    this.options.onUp()
    connection.onDrain(() => this.#sendQueued())
    connection.onClose((error) => this.#ended(connection, error))
    this.#takeWaiting()?.resolve(connection)
    this.#sendQueued()
  }

  #ended(connection: PeerConnection, error?: OvlError): void {
    if (this.#connection !== connection) return
    this.#connection = null
    if (this.options.clock.monotonic() - this.#connectedSince >= RAFT_REDIAL_MAX_MS) this.#tries = 0
    this.#failed(error ?? peerClosed(this.options.address), true)
  }

  #failed(error: OvlError, wasConnected: boolean): void {
    const lost = this.#queue.length
    this.#queue = []
    this.#queuedBytes = 0
    this.#redial.set(this.#redialMs())
    this.#tries++
    this.#takeWaiting()?.reject(error)
    // Report a loss even if the queue was empty, because messages that were already sent may be lost too.
    this.options.onDropped(lost)
    this.options.onDown(error, wasConnected)
  }

  #redialMs(): number {
    const maxDelayMs = Math.min(RAFT_REDIAL_MIN_MS * 2 ** Math.min(this.#tries, 16), RAFT_REDIAL_MAX_MS)
    const [chance = 0] = this.options.random.bytes(1)
    return Math.max(RAFT_REDIAL_MIN_MS, Math.round(maxDelayMs * (0.5 + chance / 512)))
  }

  /** Passes messages to the connection up to RAFT_AHEAD_MAX_BYTES; `onDrain` sends more. */
  #sendQueued(atOnce = false): void {
    const connection = this.#connection
    let sent = 0
    while (connection && this.#connection === connection && connection.pendingBytes() < RAFT_AHEAD_MAX_BYTES) {
      const message = this.#queue[sent]
      if (message === undefined) break
      sent++
      const bytes = encodeRaftMessage(message)
      this.#queuedBytes -= bytes.length
      connection.post(RAFT_POST_KIND, bytes, atOnce)
    }
    // If posting has closed the connection, the queue was replaced.
    if (sent > 0 && this.#connection === connection) this.#queue.splice(0, sent)
  }

  /** Drops the oldest appends until the queue is within its limits; other messages only when there are no appends. */
  #dropExcess(): void {
    let givenUp = 0
    while (this.#queue.length > RAFT_QUEUE_MAX_MESSAGES || this.#queuedBytes > RAFT_QUEUE_MAX_BYTES) {
      const oldest = this.#queue.findIndex(({ type }) => type === "appendEntries")
      const [dropped] = this.#queue.splice(Math.max(oldest, 0), 1)
      if (dropped === undefined) break
      this.#queuedBytes -= raftMessageLength(dropped)
      givenUp++
    }
    if (givenUp > 0) this.options.onDropped(givenUp)
  }

  #takeWaiting(): PromiseWithResolvers<PeerConnection> | null {
    const waiting = this.#waiting
    this.#waiting = null
    return waiting
  }
}
