/**
 * Shows this node's certificate to a server of another cluster, so that the server can report which node tries to reach
 * it. An ordinary connection ends before this node has sent its certificate, and looks like a port scan there. Nothing
 * else is sent or read.
 */
import type { Clock } from "../../base/clock.ts"
import type { NodeCredentials } from "../peer.ts"
import { dial } from "./connect-tls.ts"

/**
 * The shortest time between two connections that show this node's certificate to another cluster's server at one
 * address. It is also the timeout of each step of such a connection.
 */
const INTRODUCTION_PAUSE_MS = 1_500
const ADDRESSES_MAX = 16

export class Introductions {
  /** The monotonic time at which this node last showed its certificate at each address. */
  readonly #madeAt = new Map<string, number>()

  constructor(private readonly clock: Clock) {}

  /** Shows this node's certificate at `address`. Call when the server there has a certificate of another authority. */
  make(address: string, { cert, key }: NodeCredentials): void {
    const clock = this.clock
    const now = clock.monotonic()
    for (const [each, at] of this.#madeAt) if (now - at >= INTRODUCTION_PAUSE_MS) this.#madeAt.delete(each)
    if (this.#madeAt.has(address) || this.#madeAt.size >= ADDRESSES_MAX) return
    this.#madeAt.set(address, now)
    const tls = { cert, key, rejectUnauthorized: false }
    // The server closes the connection when it has seen the certificate. If it does not, the timeout closes it.
    dial(
      { address, timeoutMs: INTRODUCTION_PAUSE_MS, clock, tls },
      (socket) => new Promise((resolve) => socket.once("close", resolve).resume()),
    ).catch(() => {})
  }
}
