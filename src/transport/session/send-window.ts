/**
 * Paces the large messages of one connection. Many may be ready at the same moment, such as the answers to the watchers of
 * one key. Queued together they would exceed the send queue, which closes the connection, and delay its other messages.
 */
import { OvlError } from "../../base/errors.ts"
import type { PeerLimits, Publisher } from "../peer.ts"
import { peerBusy } from "./session-errors.ts"

/** Such messages never wait: those of all requests that a client node forwards fit into the queue. */
const SMALL_BYTES = 512

interface Waiting {
  bytes: number
  admit(): void
}

export class SendWindow {
  readonly #windowBytes: number
  readonly #waitingMaxBytes: number
  readonly #waiting = new Set<Waiting>()
  #waitingBytes = 0
  /** Since the queue was last empty. */
  #admittedBytes = 0

  constructor({ queueMaxBytes }: Pick<PeerLimits, "queueMaxBytes">) {
    this.#windowBytes = queueMaxBytes / 8
    this.#waitingMaxBytes = queueMaxBytes * 4
  }

  /** Implements `Publisher.waitForRoom`. */
  async wait(bytes: number, publisher: Pick<Publisher, "onClose">): Promise<void> {
    if (bytes <= SMALL_BYTES) return
    if (this.#admittedBytes < this.#windowBytes) {
      this.#admittedBytes += bytes
      return
    }
    if (this.#waitingBytes + bytes > this.#waitingMaxBytes)
      throw peerBusy(`${this.#waitingBytes} bytes of answers wait to be sent already`)
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const waiting = { bytes, admit: resolve }
    this.#waiting.add(waiting)
    this.#waitingBytes += bytes
    publisher.onClose(() => {
      if (this.#remove(waiting))
        reject(new OvlError("answer_gone", "cannot send a message: its subscription has ended"))
    })
    return promise
  }

  /** Call when the send queue has become empty. */
  drained(): void {
    this.#admittedBytes = 0
    for (const waiting of this.#waiting) {
      if (this.#admittedBytes >= this.#windowBytes) return
      this.#remove(waiting)
      this.#admittedBytes += waiting.bytes
      waiting.admit()
    }
  }

  #remove(waiting: Waiting): boolean {
    const wasWaiting = this.#waiting.delete(waiting)
    if (wasWaiting) this.#waitingBytes -= waiting.bytes
    return wasWaiting
  }
}
