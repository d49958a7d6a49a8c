/** Keeps this node's TLS link to one server open. */
import { type Clock, Timer } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Random } from "../../base/random.ts"
import { LINK_METHOD, LINK_POST_KIND, type LinkCarrier } from "../../transport/links/packet-link.ts"
import type { ConnectOptions, PeerConnection } from "../../transport/peer.ts"
import { peerClosed } from "../../transport/session/session-errors.ts"

/** The keepalive interval of a TLS link. Both ends close the connection after three to four silent intervals. */
const KEEPALIVE_MS = 375
/** The pause before the next attempt doubles up to a maximum, which is longer for a server that refuses. */
const RETRY_MIN_MS = 50
const RETRY_MAX_MS = 800
const RETRY_REFUSED_MAX_MS = 5_000

/** A link that is in use. */
export interface AttachedLink {
  /** Handles a message that arrived on the link. Errors: protocol_violation. */
  receive(message: unknown): void
  /** Releases the link. Call when the connection has ended; a repeated call does nothing. */
  detach(): void
}

export interface TlsLinkDialerOptions {
  serverId: string
  connect: (options: Pick<ConnectOptions, "limits">) => Promise<PeerConnection>
  /** Called when the server has accepted the link. An error ends the attempt. */
  attach: (carrier: LinkCarrier) => AttachedLink
  clock: Clock
  random: Random
  log: Log
}

export class TlsLinkDialer {
  readonly #retry: Timer
  #retryMs = RETRY_MIN_MS
  #connection: PeerConnection | null = null
  /** Why the last attempt has failed or the last link has ended; null while the link is open. */
  failure: string | null = null

  constructor(private readonly deps: TlsLinkDialerOptions) {
    this.#retry = new Timer(deps.clock, () => this.#dial())
    void this.#dial()
  }

  close(): void {
    this.#retry.close()
    this.#connection?.close()
  }

  async #dial(): Promise<void> {
    try {
      const connection = await this.deps.connect({ limits: { keepAliveMs: KEEPALIVE_MS } })
      if (this.#retry.isClosed) connection.close()
      else this.#open(connection)
    } catch (error) {
      this.#failed(asOvlError(error))
    }
  }

  #open(connection: PeerConnection): void {
    const { clock, attach, log, serverId } = this.deps
    const openedAt = clock.monotonic()
    let link: AttachedLink | undefined
    const end = (error = peerClosed(connection.remote.address, "the server ended the link")) => {
      if (this.#connection !== connection) return
      this.#connection = null
      link?.detach()
      connection.close()
      // A link that ends as soon as it opens must not be reopened at full speed.
      if (clock.monotonic() - openedAt > RETRY_MAX_MS) this.#retryMs = RETRY_MIN_MS
      this.#failed(error)
    }
    const send = (batch: Uint8Array) => {
      connection.post(LINK_POST_KIND, batch)
      connection.flush()
    }
    const receive = (message: unknown) => {
      try {
        if (!link) {
          link = attach({ send, end })
          this.failure = null
          log.info("TLS link is open", { node: serverId, address: connection.remote.address })
        }
        link.receive(message)
      } catch (error) {
        end(asOvlError(error))
      }
    }
    this.#connection = connection
    connection.subscribe(LINK_METHOD, {}, receive, end)
  }

  #failed(error: OvlError): void {
    if (this.#retry.isClosed) return
    const { log, random, serverId } = this.deps
    const why = error.message
    if (why !== this.failure) log.info("TLS link is down, will retry", { node: serverId, why })
    this.failure = why
    const isRefused = error.kind === "forbidden" || error.code === "peer_busy"
    const ms = Math.min(this.#retryMs, isRefused ? RETRY_REFUSED_MAX_MS : RETRY_MAX_MS)
    this.#retryMs = 2 * ms
    // Wait between half and all of the pause, so that the nodes of a restarted server do not reconnect together.
    this.#retry.set(ms * (1 - random.bytes(1)[0]! / 512))
  }
}
