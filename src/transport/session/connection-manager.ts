/**
 * The connections of one listener, for every transport: limits their number, starts their sessions, closes those of
 * removed nodes, and shuts down in order. A transport calls `accept` for each new connection, and `start` on the result
 * after the handshake.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { hostOf } from "../address.ts"
import { Channel, type Wire } from "./channel.ts"
import { peerLimits } from "./peer-limits.ts"
import type { ListenOptions, PeerIdentity, PeerLimits, PeerListener } from "../peer.ts"
import { notMember, ServerSession } from "./server-session.ts"
import { peerBusy, peerClosed } from "./session-errors.ts"

/** Number of refused peers that a listener remembers in order to log each refusal only once. */
const REFUSALS_REMEMBERED_MAX = 1_024

export type AdoptingListener = PeerListener & Pick<ConnectionManager, "adopt">

/** An accepted connection. */
export interface IncomingConnection {
  /** Starts the session after the handshake. `peer` is null if the peer showed no certificate. */
  start(wire: Wire, peer: PeerIdentity | null): void
  /** Sends the error and closes the connection. Call it after the handshake if the certificate is not accepted. */
  refuse(wire: Wire, error: OvlError): void
  /** Call when the connection has closed. */
  closed(): void
}

export class ConnectionManager {
  readonly #limits: PeerLimits
  readonly #handshakes: HandshakeLimiter
  /** All open connections, each with the function that closes it, and its node once the session has started. */
  readonly #connections = new Set<{ end: (error: OvlError) => void; peer: PeerIdentity | null }>()
  /** Refused nodes and the error code: repeated attempts with the same result are logged once. */
  readonly #refusals = new Map<string, string | undefined>()
  #closing = false
  readonly #onEmpty: (() => void)[] = []

  constructor(
    private readonly listen: ListenOptions,
    private readonly clock: Clock,
  ) {
    this.#limits = peerLimits(listen.limits)
    this.#handshakes = new HandshakeLimiter({
      maxConnections: this.#limits.unauthenticatedMax,
      timeoutMs: this.#limits.unauthenticatedTimeoutMs,
      clock,
    })
  }

  /**
   * Registers a new connection, or returns null if no more connections are accepted. `destroy` is called to close the
   * connection before its session has started.
   */
  accept(destroy: () => void): IncomingConnection | null {
    if (this.#closing || this.#connections.size >= this.#limits.connectionsMax || this.#handshakes.isBusy) return null
    const connection = { end: (_: OvlError) => destroy(), peer: null as PeerIdentity | null }
    this.#connections.add(connection)
    const known = this.#handshakes.add((why) => connection.end(evictionError(why)))
    return {
      start: (wire, peer) => {
        const session = this.#serve(wire, peer, () => {
          known()
          this.#handshakes.authenticated()
        })
        connection.end = (error) => session.close(error)
        connection.peer = peer
      },
      refuse: (wire, error) => this.#refuse(wire, error),
      closed: () => {
        known()
        this.#connections.delete(connection)
        if (this.#connections.size === 0) for (const resolve of this.#onEmpty.splice(0)) resolve()
      },
    }
  }

  /** Serves a stream whose peer was authenticated elsewhere. */
  adopt(wire: Wire, peer: PeerIdentity): void {
    const arrival = this.accept(() => wire.destroy())
    if (arrival === null) return wire.destroy()
    const attach: Wire["attach"] = (onBytes, onGone) =>
      wire.attach(onBytes, (error) => {
        onGone(error)
        arrival.closed()
      })
    arrival.start({ ...wire, attach }, peer)
  }

  /** Closes all connections of a node. */
  disconnect(nodeId: string, why?: OvlError): void {
    for (const { end, peer } of [...this.#connections]) if (peer?.nodeId === nodeId) end(why ?? notMember(peer))
  }

  /** Closes all connections and accepts no more. */
  close(): void {
    this.#closing = true
    const why = new OvlError("peer_closed", "connection between nodes: the peer's daemon is stopping", {
      hint: "try another server, or wait until the daemon is running again",
    })
    for (const { end } of [...this.#connections]) end(why)
  }

  /** Resolves when all connections are closed. */
  allClosed(): Promise<void> {
    if (this.#connections.size === 0) return Promise.resolve()
    return new Promise((resolve) => this.#onEmpty.push(resolve))
  }

  #serve(wire: Wire, peer: PeerIdentity | null, known: () => void): ServerSession {
    const { handler, log } = this.listen
    let connected = false
    let release: (() => void) | undefined
    return new ServerSession({
      wire,
      peer,
      listen: this.listen,
      limits: this.#limits,
      clock: this.clock,
      onWelcome: (dialled) => {
        if (peer === null) return
        known()
        connected = true
        this.#refusals.delete(peer.nodeId)
        release = this.listen.onDialled?.(dialled, peer)
        handler.connected?.(peer)
      },
      onClosed: (error) => {
        if (peer === null) return
        release?.()
        if (connected) handler.disconnected?.(peer)
        else if (this.#isNewRefusal(peer.nodeId, error)) {
          log?.warn("peer connection refused", { peer: peer.name, address: wire.address, reason: error?.message })
        }
      },
    })
  }

  /**
   * Records a refusal, and returns whether its error code differs from that of the caller's last refusal. `caller` is a
   * node id, or the host of an unidentified node.
   */
  #isNewRefusal(caller: string, error?: OvlError): boolean {
    if (this.#refusals.get(caller) === error?.code && this.#refusals.has(caller)) return false
    const oldest = this.#refusals.keys().next().value
    if (oldest !== undefined && this.#refusals.size >= REFUSALS_REMEMBERED_MAX) this.#refusals.delete(oldest)
    this.#refusals.set(caller, error?.code)
    return true
  }

  #refuse(wire: Wire, error: OvlError): void {
    if (this.#isNewRefusal(hostOf(wire.address), error))
      this.listen.log?.warn("peer connection refused", { address: wire.address, reason: error.message })
    const ignore = () => {}
    const channel = new Channel(wire, {
      limits: this.#limits,
      clock: this.clock,
      receiveMaxBytes: this.#limits.unauthenticatedFrameMaxBytes,
      onFrame: ignore,
      onClosed: ignore,
    })
    channel.close(error)
  }
}

function evictionError(why: EvictionReason): OvlError {
  if (why === "full") return peerBusy("too many connections without a certificate")
  return peerClosed("a new connection", "no certificate or join request in time")
}

interface HandshakeLimiterOptions {
  maxConnections: number
  timeoutMs: number
  clock: Clock
}

/** A listener counts as busy while it authenticates this many nodes within BUSY_MS. */
const BUSY_HANDSHAKES = 16
const BUSY_MS = 1_000

/** Why an unauthenticated connection is closed. */
type EvictionReason = "full" | "timeout"

/**
 * Limits the number and the duration of unauthenticated connections: those without a valid certificate, handshakes in
 * progress included. At the limit the oldest is closed; refusing the newest would allow anyone to lock the nodes out
 * with a few silent connections. The exception is `isBusy`.
 */
export class HandshakeLimiter {
  readonly #pending = new Map<
    symbol,
    { dismiss: (why: EvictionReason) => void; cancelTimer: () => void; since: number }
  >()
  /** The monotonic times of the last BUSY_HANDSHAKES successful authentications. */
  readonly #authenticatedAt: number[] = []

  constructor(private readonly options: HandshakeLimiterOptions) {}

  /**
   * Whether a new connection should be refused instead of closing the oldest. This is so when recent connections fill
   * the limit while nodes keep being authenticated, as when thousands have lost their server. Closing the oldest
   * connection would then end nearly every handshake half-way.
   */
  get isBusy(): boolean {
    const { maxConnections, clock } = this.options
    if (this.#pending.size < maxConnections || this.#authenticatedAt.length < BUSY_HANDSHAKES) return false
    const oldest = this.#pending.values().next().value!
    return clock.monotonic() - Math.min(oldest.since, this.#authenticatedAt[0]!) < BUSY_MS
  }

  /** Call when a connection from a node of the cluster is accepted. */
  authenticated(): void {
    if (this.#authenticatedAt.push(this.options.clock.monotonic()) > BUSY_HANDSHAKES) this.#authenticatedAt.shift()
  }

  /**
   * Adds a connection. `dismiss` is called when it must be closed. Call the returned function once it is authenticated.
   */
  add(dismiss: (why: EvictionReason) => void): () => void {
    const oldest = this.#pending.keys().next().value
    if (oldest !== undefined && this.#pending.size >= this.options.maxConnections) this.#evict(oldest, "full")
    const key = Symbol("connection")
    const cancelTimer = this.options.clock.after(this.options.timeoutMs, () => this.#evict(key, "timeout"))
    this.#pending.set(key, { dismiss, cancelTimer, since: this.options.clock.monotonic() })
    return () => this.#remove(key)
  }

  #evict(key: symbol, why: EvictionReason): void {
    const connection = this.#pending.get(key)
    this.#remove(key)
    connection?.dismiss(why)
  }

  #remove(key: symbol): void {
    this.#pending.get(key)?.cancelTimer()
    this.#pending.delete(key)
  }
}
