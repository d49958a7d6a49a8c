/** One end of a link: its window for packets to the peer, and the queue of those from it. */
import type { Clock } from "../../base/clock.ts"
import type { OvlError } from "../../base/errors.ts"
import { protocolViolation } from "../session/session-errors.ts"
import type { LinkPump } from "./link-pump.ts"
import { BATCH_MAX_BYTES, type Batch, type Device, readBatch } from "./packet-batch.ts"
import { SendWindow, WINDOW_MAX_BATCHES, WINDOW_MAX_BYTES, WINDOW_MIN_BYTES } from "./send-window.ts"

/** The subscription that opens a link. Its messages are the server's batches; the first, empty one accepts the link. */
export const LINK_METHOD = "tunnel/link"
/** The kind of a post that carries a batch to the server. */
export const LINK_POST_KIND = 2

/** Of all links together. Beyond the first, each link has only the smallest window; beyond the second, batches are dropped. */
const IN_FLIGHT_TOTAL_MAX_BYTES = 33_554_432
const RECEIVED_TOTAL_MAX_BYTES = 16_777_216
/** Small packets may exceed a full window by the reserve, so that probes and handshakes pass during a bulk transfer. */
const SMALL_PACKET_MAX_BYTES = 320
const SMALL_PACKET_RESERVE_BYTES = 16_384
/** More than a peer that obeys its window can have sent. */
const RECEIVED_MAX_BYTES = WINDOW_MAX_BYTES + BATCH_MAX_BYTES

/** The connection of a link. */
export interface LinkCarrier {
  /** `batch` is valid during the call only. */
  send(batch: Uint8Array): void
  /** The peer receives the error, if the connection can carry it. */
  end(error?: OvlError): void
}

export class PacketLink {
  readonly #window = new SendWindow()
  readonly #received: Batch[] = []
  #receivedBytes = 0
  /** Batches that were delivered or dropped since the last acknowledgement. */
  #unacknowledged = 0

  constructor(
    readonly carrier: LinkCarrier,
    private readonly pump: LinkPump,
    private readonly clock: Clock,
  ) {}

  get hasReceived(): boolean {
    return this.#received.length > 0
  }

  /** Adds a packet to the next batch, or drops it. Call `flush` before another link sends. */
  send(from: Device, to: Device, packet: Uint8Array): void {
    const { writer, counters, queues } = this.pump
    const window = this.#window
    const limit = queues.inFlightBytes < IN_FLIGHT_TOTAL_MAX_BYTES ? window.limitBytes : WINDOW_MIN_BYTES
    const reserve = packet.length <= SMALL_PACKET_MAX_BYTES ? SMALL_PACKET_RESERVE_BYTES : 0
    const hasRoom =
      window.inFlightBytes + writer.length < limit + reserve && window.inFlightBatches < WINDOW_MAX_BATCHES
    if (hasRoom && writer.add(from, to, packet)) counters.sentBytes += packet.length
    else counters.droppedPackets++
  }

  /** Sends the batch and the acknowledgements, if there are any. */
  flush(): void {
    const { writer, queues } = this.pump
    if (writer.isEmpty && this.#unacknowledged === 0) return
    if (!writer.isEmpty) {
      this.#window.sent(writer.length, this.clock.monotonic())
      queues.inFlightBytes += writer.length
    }
    const batch = writer.finish(this.#unacknowledged)
    this.#unacknowledged = 0
    this.carrier.send(batch)
  }

  /** Queues a message of the peer; false if it only acknowledges. Errors: protocol_violation. */
  receive(message: unknown): boolean {
    const { counters, queues } = this.pump
    const batch = readBatch(message)
    this.#acknowledged(batch.acknowledged)
    if (batch.packets === 0) return false
    const batches = this.#received.length + this.#unacknowledged
    if (this.#receivedBytes + batch.length > RECEIVED_MAX_BYTES || batches >= WINDOW_MAX_BATCHES)
      throw protocolViolation("more packets than the window of a link allows")
    if (queues.receivedBytes >= RECEIVED_TOTAL_MAX_BYTES && this.#receivedBytes >= WINDOW_MIN_BYTES) {
      counters.droppedPackets += batch.packets
      this.#unacknowledged++
    } else {
      this.#received.push(batch)
      this.#countReceived(batch.length)
    }
    return true
  }

  /** The oldest received batch. The next `flush` acknowledges it. */
  take(): Batch | undefined {
    const batch = this.#received.shift()
    if (!batch) return undefined
    this.#countReceived(-batch.length)
    this.#unacknowledged++
    return batch
  }

  /** Drops what is queued. */
  release(): void {
    for (let batch = this.take(); batch; batch = this.take()) this.pump.counters.droppedPackets += batch.packets
    this.#acknowledged(this.#window.inFlightBatches)
    this.#unacknowledged = 0
  }

  #acknowledged(batches: number): void {
    const before = this.#window.inFlightBytes
    this.#window.acknowledged(batches, this.clock.monotonic())
    this.pump.queues.inFlightBytes -= before - this.#window.inFlightBytes
  }

  #countReceived(bytes: number): void {
    this.#receivedBytes += bytes
    this.pump.queues.receivedBytes += bytes
  }
}
