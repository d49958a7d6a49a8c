/**
 * Frames over a byte stream, shared by both sides and by all transports: batches the frames of one event-loop turn into
 * one write, limits the queue to a slow peer, sends and checks keep-alives, and closes with a reason.
 */
import { assert } from "../../base/assert.ts"
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { encodeFrame, type Frame, FrameDecoder, FrameType } from "./frames.ts"
import type { PeerLimits } from "../peer.ts"
import { decodeError, encodeError, peerBusy, peerClosed } from "./session-errors.ts"

/** Frames up to this size, such as heartbeats, are never refused for lack of room in the send queue. */
const SMALL_FRAME_BYTES = 1_024

/** A bidirectional byte stream: a TLS socket, or a pipe inside this process. */
export interface Wire {
  /** The remote `host:port`, for use in error messages. */
  readonly address: string
  /** The TLS channel binding, if the peer has no certificate. */
  readonly binding?: string
  /** Writes bytes. `onWritten` is called, asynchronously, when they were sent, and never when they were lost. */
  write(bytes: Uint8Array, onWritten: () => void): void
  /** Bytes written that are not sent yet. */
  pendingBytes(): number
  /** Closes after all written bytes are sent. */
  end(): void
  /** Closes immediately. */
  destroy(): void
  /** Runs the callback at the end of the current event-loop turn; frames sent until then are written together. */
  soon(callback: () => void): void
  /** Sets the stream's reader; call it once. `onGone` is called exactly once, immediately if the stream is closed. */
  attach(onBytes: (bytes: Uint8Array) => void, onGone: (error?: OvlError) => void): void
}

export interface ChannelOptions {
  limits: PeerLimits
  clock: Clock
  /** The largest frame to accept. Sent frames are limited by `limits.frameMaxBytes`. */
  receiveMaxBytes: number
  onFrame: (frame: Frame) => void
  /** Called once when the session has ended; without an error when this side closed the session deliberately. */
  onClosed: (error?: OvlError) => void
}

export class Channel {
  readonly #decoder: FrameDecoder
  #outgoing: Uint8Array[] = []
  #outgoingBytes = 0
  #sentSinceTick = false
  #receivedSinceTick = true
  #silentTicks = 0
  #closed = false
  #gone = false
  #keepAliveMs: number
  #onDrain: () => void = () => {}
  #isDrained = true
  readonly #ticks: Timer
  #cancelEnd: () => void = () => {}

  constructor(
    private readonly wire: Wire,
    private readonly options: ChannelOptions,
  ) {
    this.#ticks = new Timer(options.clock, () => this.#tick())
    this.#keepAliveMs = options.limits.keepAliveMs
    this.#decoder = new FrameDecoder(options.receiveMaxBytes)
    this.#ticks.set(this.#keepAliveMs)
    wire.attach(
      (bytes) => this.#receive(bytes),
      (error) => this.#wireGone(error),
    )
  }

  get closed(): boolean {
    return this.#closed
  }

  get address(): string {
    return this.wire.address
  }

  /**
   * Sends one frame; ignored after the session has ended. Throws `frame_too_large`, with nothing sent. Closes the
   * connection when the queue exceeds `limits.queueMaxBytes`. With `atOnce`, the queue is written now.
   */
  send(type: FrameType, id: number, value: unknown, atOnce = false): void {
    if (this.#closed) return
    this.#queue(encodeFrame(type, id, value, this.options.limits.frameMaxBytes), atOnce)
  }

  /**
   * Sends one frame like `send`, but throws `peer_busy` for a large frame that would fill the send queue. The last
   * sixteenth of the queue is kept for small frames and for `send`.
   */
  sendIfRoom(type: FrameType, id: number, value: unknown): void {
    if (this.#closed) return
    const { frameMaxBytes, queueMaxBytes } = this.options.limits
    const frame = encodeFrame(type, id, value, frameMaxBytes)
    const waiting = this.pendingBytes()
    if (frame.length > SMALL_FRAME_BYTES && waiting + frame.length > (queueMaxBytes * 15) / 16)
      throw peerBusy(`${waiting} bytes of requests wait to be sent already`)
    this.#queue(frame)
  }

  #queue(frame: Uint8Array, atOnce = false): void {
    if (this.#outgoing.length === 0 && !atOnce) this.wire.soon(() => this.flush())
    this.#outgoing.push(frame)
    this.#outgoingBytes += frame.length
    this.#isDrained = false
    this.#sentSinceTick = true
    const waiting = this.pendingBytes()
    if (waiting > this.options.limits.queueMaxBytes) this.#closeSlowPeer(waiting)
    else if (atOnce) this.flush()
  }

  /** Returns the unsent bytes that are queued in this channel and in the underlying stream. */
  pendingBytes(): number {
    return this.#closed ? 0 : this.#outgoingBytes + this.wire.pendingBytes()
  }

  /** Sets the callback that runs each time the send queue has become empty. */
  onDrain(callback: () => void): void {
    this.#onDrain = callback
  }

  /** Changes the keep-alive interval of this side. The peer must change to the same interval. */
  keepAliveEvery(ms: number): void {
    if (ms === this.#keepAliveMs || this.#closed) return
    this.#keepAliveMs = ms
    this.#silentTicks = 0
    this.#sentSinceTick = false
    this.#ticks.set(this.#keepAliveMs)
  }

  /** Ends the session; the peer receives the error, if there is one. */
  close(error?: OvlError): void {
    if (this.#closed) return
    this.send(FrameType.close, 0, error === undefined ? undefined : encodeError(error))
    this.flush()
    this.wire.end()
    if (!this.#gone) {
      const { clock, limits } = this.options
      this.#cancelEnd = clock.after(limits.closeTimeoutMs, () => this.wire.destroy())
    }
    this.#finish(error)
  }

  /** Writes queued frames now instead of at the end of the event-loop turn. */
  flush(): void {
    if (this.#outgoing.length === 0) return
    const [first] = this.#outgoing
    assert(first !== undefined, "a queue that is not empty has a first frame")
    const bytes = this.#outgoing.length === 1 ? first : Buffer.concat(this.#outgoing, this.#outgoingBytes)
    this.#outgoing = []
    this.#outgoingBytes = 0
    if (!this.#gone) this.wire.write(bytes, () => this.#written())
  }

  #written(): void {
    // `#isDrained` prevents repeated callbacks when a socket reports several writes at the same moment.
    if (this.#closed || this.#isDrained || this.pendingBytes() > 0) return
    this.#isDrained = true
    this.#onDrain()
  }

  #receive(bytes: Uint8Array): void {
    if (this.#closed) return
    this.#receivedSinceTick = true
    let frames: Frame[]
    try {
      frames = this.#decoder.push(bytes)
    } catch (error) {
      this.close(asOvlError(error, "reading a message"))
      return
    }
    for (const frame of frames) {
      if (this.#closed) return
      if (frame.type === FrameType.close) this.#receiveClose(frame.body)
      else if (frame.type !== FrameType.keepAlive || frame.id !== 0) this.options.onFrame(frame)
    }
  }

  #receiveClose(body: unknown): void {
    const error = body === undefined ? peerClosed(this.address, "the peer closed the connection") : decodeError(body)
    this.#finish(error)
    this.wire.destroy()
  }

  #closeSlowPeer(waiting: number): void {
    const why = `the peer is too slow: ${waiting} bytes are queued`
    const error = new OvlError("peer_too_slow", `connection to ${this.address}: ${why}`, {
      hint: "check the load and the network connection of that node",
    })
    this.#finish(error)
    this.wire.destroy()
  }

  /**
   * Sends a keep-alive if needed, and closes the connection to a dead peer. A peer counts as dead after several silent
   * ticks, not after a time: when this process was paused or starved, a single late tick must not close a connection
   * whose bytes are still waiting to be read.
   */
  #tick(): void {
    this.#silentTicks = this.#receivedSinceTick ? 0 : this.#silentTicks + 1
    if (this.#silentTicks >= this.options.limits.silentKeepAlivesMax) {
      this.#finish(peerClosed(this.address, "no keep-alive received in time"))
      this.wire.destroy()
      return
    }
    if (!this.#sentSinceTick) this.send(FrameType.keepAlive, 0, undefined)
    this.#receivedSinceTick = false
    this.#sentSinceTick = false
    this.#ticks.set(aligned(this.options.clock, this.#keepAliveMs))
  }

  #wireGone(error?: OvlError): void {
    this.#gone = true
    this.#cancelEnd()
    this.#finish(error ?? peerClosed(this.address))
  }

  #finish(error?: OvlError): void {
    if (this.#closed) return
    this.#closed = true
    this.#ticks.close()
    this.#outgoing = []
    this.#outgoingBytes = 0
    this.options.onClosed(error)
  }
}
