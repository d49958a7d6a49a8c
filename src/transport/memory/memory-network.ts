/**
 * The node-to-node layer inside one process, for tests and for the simulation of a whole cluster. Sessions, frames and
 * limits are those of the TLS transport; only the byte stream is a pipe, which can be frozen, cut and delayed. Plain
 * objects, which are not verified, replace certificates.
 */
import type { Clock } from "../../base/clock.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { formatAddress } from "../address.ts"
import type { Wire } from "../session/channel.ts"
import { openSession } from "../session/client-session.ts"
import { type AdoptingListener, ConnectionManager } from "../session/connection-manager.ts"
import { peerLimits, PEER_CONNECT_TIMEOUT_MS } from "../session/peer-limits.ts"
import { type Pipe, pipePair } from "./pipe.ts"
import type { ClusterIdentity, ConnectOptions, ListenOptions, PeerConnection, PeerIdentity } from "../peer.ts"
import { certificateRefused, connectError, connectTimeout, listenError, wrongNode } from "../connection-errors.ts"

/**
 * Replaces a certificate: the node's identity, the authority that signed it, and the authority that the node trusts.
 */
export interface MemoryCredentials {
  identity: PeerIdentity
  signedBy: string
  trusts: string
}

export interface MemoryListenOptions extends ListenOptions {
  host: string
  /** The port to listen on; 0 takes the next free port. */
  port: number
  credentials: MemoryCredentials
}

export interface MemoryConnectOptions extends ConnectOptions {
  credentials: MemoryCredentials
}

/** Connect options of a joining node, which has no certificate and expects no cluster yet. */
export interface MemoryJoinOptions extends Omit<ConnectOptions, "expect"> {
  trusts: string
}

interface MemoryListener {
  manager: ConnectionManager
  credentials: MemoryCredentials
}

/** An open connection and the id of the node that opened it. */
interface OpenConnection {
  pipe: Pipe
  nodeId: string | null
}

export interface MemoryNetworkOptions {
  clock?: Clock
  /**
   * Schedules a delivery; must be asynchronous. The simulation controls order and delay here. Default: setImmediate.
   */
  schedule?: (callback: () => void) => void
}

/** First port for port 0: the start of Linux' ephemeral range. */
const EPHEMERAL_FIRST = 32_768

export class MemoryNetwork {
  readonly #clock: Clock
  readonly #schedule: (callback: () => void) => void
  readonly #listeners = new Map<string, MemoryListener>()
  readonly #connections = new Set<OpenConnection>()
  #nextPort = EPHEMERAL_FIRST

  constructor(options: MemoryNetworkOptions = {}) {
    this.#clock = options.clock ?? systemClock
    this.#schedule = options.schedule ?? ((callback) => setImmediate(callback))
  }

  /** Listens at an address of the in-memory network, as `listenTls` does on a real network. */
  async listen(options: MemoryListenOptions): Promise<AdoptingListener> {
    const port = options.port || this.#nextPort++
    const address = formatAddress({ host: options.host, port })
    if (this.#listeners.has(address)) throw listenError(address, { code: "EADDRINUSE" })
    const hub = new ConnectionManager(options, options.clock ?? this.#clock)
    this.#listeners.set(address, { manager: hub, credentials: options.credentials })
    return {
      port,
      adopt: (wire, peer) => hub.adopt(wire, peer),
      disconnect: (nodeId, why) => hub.disconnect(nodeId, why),
      close: async () => {
        if (this.#listeners.get(address)?.manager === hub) this.#listeners.delete(address)
        hub.close()
        await hub.allClosed()
      },
    }
  }

  /** Connects to a listener of the in-memory network, as `connectTls` does on a real network. */
  connect(options: MemoryConnectOptions): Promise<PeerConnection> {
    return this.#connect(options, options.credentials, options.expect)
  }

  /** Connects a joining node, which has no certificate yet, to a listener of the in-memory network. */
  connectWithoutCertificate(options: MemoryJoinOptions): Promise<PeerConnection> {
    return this.#connect(options, { trusts: options.trusts }, null)
  }

  /** Delays all data on the node's open connections in both directions; neither side notices. */
  freeze(nodeId: string): void {
    for (const { pipe } of this.#connectionsOf(nodeId)) pipe.freeze()
  }

  /** Delivers the delayed data, in order. */
  thaw(nodeId: string): void {
    for (const { pipe } of this.#connectionsOf(nodeId)) pipe.thaw()
  }

  /** Breaks the node's connections, like a TCP reset. */
  cut(nodeId: string): void {
    for (const { pipe } of this.#connectionsOf(nodeId)) pipe.cut()
  }

  #connectionsOf(nodeId: string): OpenConnection[] {
    return [...this.#connections].filter((entry) => entry.nodeId === nodeId)
  }

  async #connect(
    options: Omit<ConnectOptions, "expect">,
    credentials: Partial<MemoryCredentials> & { trusts: string },
    expect: ClusterIdentity | null,
  ): Promise<PeerConnection> {
    const { address, clock = this.#clock, timeoutMs = PEER_CONNECT_TIMEOUT_MS } = options
    const server = this.#listeners.get(address)
    if (server === undefined) throw connectError(address, { code: "ECONNREFUSED" })
    const { identity, signedBy } = server.credentials
    if (signedBy !== credentials.trusts) throw connectError(address, { code: "SELF_SIGNED_CERT_IN_CHAIN" })
    if (identity.role !== "server") throw connectError(address, { code: "INVALID_PURPOSE" })
    if (options.nodeId !== undefined && options.nodeId !== identity.nodeId) throw wrongNode(address, identity.name)
    const wire = this.#dial(server, address, credentials)
    const opening = openSession({ wire, identity, expect, limits: peerLimits(options.limits), clock })
    return await new Promise((resolve, reject) => {
      const cancelTimer = clock.after(timeoutMs, () => {
        reject(connectTimeout(address, timeoutMs))
        wire.destroy()
      })
      opening.then(resolve, reject).finally(cancelTimer)
    })
  }

  /** Creates the pipe and passes its far end to the listener. */
  #dial(server: MemoryListener, address: string, credentials: Partial<MemoryCredentials>): Wire {
    const { identity } = credentials
    const [near, far, pipe] = pipePair(address, `memory:${identity?.name ?? "stranger"}`, this.#schedule)
    const opened: OpenConnection = { pipe, nodeId: identity?.nodeId ?? null }
    this.#connections.add(opened)
    const forget = () => this.#connections.delete(opened)
    near.onGone(() => far.onGone(forget))
    const arrival = server.manager.accept(() => far.destroy())
    if (arrival === null) {
      far.destroy()
      return near
    }
    far.onGone(() => arrival.closed())
    this.#schedule(() => {
      if (identity === undefined) arrival.start(far, null)
      else if (credentials.signedBy === server.credentials.trusts) arrival.start(far, identity)
      else arrival.refuse(far, certificateRefused("SELF_SIGNED_CERT_IN_CHAIN"))
    })
    return near
  }
}
