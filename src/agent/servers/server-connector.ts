/**
 * A client's connection to a server: one connection to the first server that answers. Each client starts at another
 * server, which spreads them. Between two failed rounds of connection attempts, callers are refused at once.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { callServer } from "../../cluster/rpc/remote-cluster.ts"
import { startOnceAs } from "../../linux/host/installed-service.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import type { ServerDialer } from "./server-dialer.ts"
import { rotated, SERVERS_MAX } from "./server-directory.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** At most this many addresses are tried in one round of connection attempts. */
const ADDRESSES_PER_ROUND_MAX = 64
/** Shortest time between two rounds of connection attempts that also try the former addresses of clients. */
const SEARCH_PAUSE_MS = 2_000
/** Shortest time between two switches away from a server that has no leader. */
const SERVER_SWITCH_PAUSE_MS = 2_000
/** At most this many addresses of possibly moved servers are tried at the same time. */
const CANDIDATES_AT_ONCE_MAX = 8
/** Timeout for asking the connected server whether it has a leader. */
const LEADER_QUESTION_MS = 2_000
/** After all servers were tried without an answer, callers are refused at once for this time. */
const RETRY_PAUSE_MS = 200
/** A recovered server that this client ignores is reported for this long after its last call. */
const SPLIT_SHOWN_MS = 15_000

export interface ServerConnectorOptions {
  dialer: ServerDialer
  /** Whether this host has another address than at its last start. */
  isRenumbered?: boolean
  /** Called when a server has a later recovery epoch than expected. */
  onEpoch: (epoch: number) => void
  /** Index of the first server to try; any number, best a different one on each client. */
  start: number
  clock: Clock
  log: Log
}

export class ServerConnector {
  #connection: PeerConnection | null = null
  #connecting: Promise<PeerConnection> | null = null
  #pausedUntil = 0
  #switchAfter = 0
  /** The id of the server that answered last, and the id of the server that this client switched away from. */
  #preferred: string | null = null
  #avoided: string | null = null
  #lastError: OvlError | null = null
  /** The addresses of possibly moved servers that are being tried, or were tried a moment ago. */
  readonly #candidates = new Set<string>()
  /**
   * The monotonic time from which the former addresses of clients may be tried again. It is set from a change of this
   * host's address until a server answers, because other nodes may have moved too.
   */
  #searchAfter: number | null = null
  /** The address of the recovered server that was last logged as ignored. */
  #splitOff: string | null = null
  /** When the ignored recovered server last answered, on the monotonic clock. */
  #splitOffAt = Number.NEGATIVE_INFINITY
  #closed = false

  constructor(private readonly options: ServerConnectorOptions) {
    if (options.isRenumbered) this.reconnect()
  }

  get connected(): boolean {
    return this.#connection !== null
  }

  /** The current connection, or a new one. Errors: `no_server` (unavailable), or the server's refusal. */
  connection(): Promise<PeerConnection> {
    if (this.#connection) return Promise.resolve(this.#connection)
    if (this.#connecting) return this.#connecting
    if (this.#closed || this.options.clock.monotonic() < this.#pausedUntil)
      return Promise.reject(this.#refusal() ?? this.#noServer())
    this.#connecting = this.#connect().finally(() => {
      this.#connecting = null
    })
    return this.#connecting
  }

  /** Call when the connected server has no leader or does not answer. Connects to another server, if there is one. */
  switchServer(connection: PeerConnection): void {
    const { dialer, clock, log } = this.options
    const { address, identity } = connection.remote
    const own = [address, ...dialer.directory.candidates(identity.nodeId)]
    const otherCandidates = this.#serversInOrder().flatMap((id) =>
      id === identity.nodeId ? [] : dialer.directory.candidates(id),
    )
    const others = this.#addresses().filter(
      (each) => !own.includes(each) || (each !== address && otherCandidates.includes(each)),
    )
    if (connection !== this.#connection || others.length === 0 || clock.monotonic() < this.#switchAfter) return
    this.#switchAfter = clock.monotonic() + SERVER_SWITCH_PAUSE_MS
    this.#avoided = identity.nodeId
    dialer.toAny(others).then(
      (better) => {
        // A host name may lead to the same server again. Keep the old connection then, which has calls in progress.
        if (connection === this.#connection && better.remote.identity.nodeId === identity.nodeId) return better.close()
        if (connection === this.#connection) this.#connection = null
        if (this.#connection === null && !this.#closed) this.#use(better)
        else better.close()
        connection.close()
      },
      (error) => log.debug("no other server answers", { why: asOvlError(error).message }),
    )
  }

  /**
   * Tries addresses where a server may be, and switches to one that answers. Anybody can send such addresses, so only a
   * few are tried at a time, and a failed one is not repeated at once.
   */
  tryAddresses(addresses: readonly string[]): void {
    const [first] = addresses
    const { dialer } = this.options
    const present = this.#connection
    // While connected, ignore known addresses: a server that has not moved is no reason to give up the connection.
    const known = present ? [present.remote.address, ...dialer.directory.addresses()] : []
    const isKnown = addresses.some((address) => known.includes(address))
    if (this.#closed || first === undefined || isKnown || this.#candidates.has(first)) return
    if (this.#candidates.size >= CANDIDATES_AT_ONCE_MAX) return
    this.#candidates.add(first)
    dialer
      .toAny(addresses.slice(0, ADDRESSES_PER_ROUND_MAX))
      .then(
        async (found) => {
          if ((await this.#isSplitOff(found)) || this.#closed) found.close()
          else this.#use(found, present)
        },
        (error) => this.options.log.debug("no server at the candidate address", { why: asOvlError(error).message }),
      )
      .finally(() => {
        this.options.clock.after(RETRY_PAUSE_MS, () => this.#candidates.delete(first))
      })
  }

  /**
   * Closes the connection to the server, so that the next call opens a new one. Call when this host's address has
   * changed: connections from the old one are dead and would time out late.
   */
  reconnect(): void {
    const connection = this.#connection
    this.#connection = null
    this.#pausedUntil = 0
    this.#searchAfter = 0
    this.options.dialer.directory.preferAdvertised()
    connection?.close()
  }

  problems(): Problem[] {
    if (this.options.clock.monotonic() - this.#splitOffAt >= SPLIT_SHOWN_MS) return []
    const message = `the server at ${this.#splitOff} was recovered or restored, while this node's servers still have a leader`
    const hint = "let the servers of both sides reach each other, and see `ovl status` there; or stop that server"
    return [newProblem("cluster_split", { message, hint, level: "warning" })]
  }

  close(): void {
    this.#closed = true
    this.#connection?.close()
  }

  /**
   * Whether the server comes from a recovery or a restore although this client's present cluster still has a leader.
   */
  async #isSplitOff({ remote }: PeerConnection): Promise<boolean> {
    const present = this.#connection
    if (!present || remote.cluster.recoveryEpoch <= present.remote.cluster.recoveryEpoch) return false
    const info = await callServer(present, "info", null, LEADER_QUESTION_MS).catch(() => null)
    if (!info?.leader) return false
    if (this.#splitOff !== remote.address)
      this.options.log.warn("a recovered or restored server is ignored: the cluster has a leader", {
        address: remote.address,
      })
    this.#splitOff = remote.address
    this.#splitOffAt = this.options.clock.monotonic()
    return true
  }

  async #connect(): Promise<PeerConnection> {
    try {
      return this.#use(await this.options.dialer.toAny([...this.#addresses(), ...this.#searched()]))
    } catch (error) {
      // Use a connection that was opened meanwhile to a moved server that announced itself.
      if (this.#connection && !this.#closed) return this.#connection
      if (!this.#closed) this.#lastError = asOvlError(error)
      this.#pausedUntil = this.options.clock.monotonic() + RETRY_PAUSE_MS
      throw this.#refusal() ?? this.#noServer()
    }
  }

  #addresses(): string[] {
    const { dialer, start } = this.options
    return dialer.directory.addresses(this.#serversInOrder(), start).slice(0, ADDRESSES_PER_ROUND_MAX)
  }

  #searched(): string[] {
    const { dialer, clock } = this.options
    if (this.#searchAfter === null || this.#lastError === null || clock.monotonic() < this.#searchAfter) return []
    this.#searchAfter = clock.monotonic() + SEARCH_PAUSE_MS
    return dialer.directory.nextClientAddresses()
  }

  /**
   * Orders the servers from this client's start index, with the last working server first and the abandoned one last.
   */
  #serversInOrder(): string[] {
    const { dialer, start } = this.options
    const own = rotated(dialer.directory.ids(), start)
    // The second choice also differs between clients, so that those of a lost server do not all move to the same
    // server.
    const round = [...own.slice(0, 1), ...rotated(own.slice(1), Math.floor(start / SERVERS_MAX))]
    const rank = (id: string) => (id === this.#avoided ? 2 : id === this.#preferred ? 0 : 1)
    return round.sort((a, b) => rank(a) - rank(b))
  }

  /**
   * Adopts a new connection, and returns the connection to use. `replaced` is the connection that the attempt was to
   * replace. A different connection that was opened meanwhile may have calls in progress, so it is replaced only by a
   * server with a later recovery epoch.
   */
  #use(connection: PeerConnection, replaced: PeerConnection | null = null): PeerConnection {
    if (this.#closed) {
      connection.close()
      throw this.#noServer()
    }
    const { address, identity, cluster } = connection.remote
    const { nodeId } = identity
    const before = this.#connection
    if (before && before !== replaced && cluster.recoveryEpoch <= before.remote.cluster.recoveryEpoch) {
      connection.close()
      return before
    }
    this.#connection = connection
    before?.close()
    this.#preferred = nodeId
    this.#searchAfter = null
    this.#splitOffAt = Number.NEGATIVE_INFINITY
    if (nodeId === this.#avoided) this.#avoided = null
    this.#lastError = null
    this.options.log.info("connected to a server", { address })
    if (cluster.recoveryEpoch > this.options.dialer.cluster.recoveryEpoch) this.options.onEpoch(cluster.recoveryEpoch)
    connection.onClose((error) => {
      if (this.#connection === connection) this.#connection = null
      if (error) this.#lastError = error
      // After this connection has closed, try the other servers first.
      if (this.#preferred === nodeId) this.#preferred = null
    })
    return connection
  }

  /** A refusal by a reachable server, which is reported instead of `no_server`. */
  #refusal(): OvlError | null {
    return this.#lastError?.kind === "forbidden" ? this.#lastError : null
  }

  #noServer(): OvlError {
    const why = this.#lastError ? this.#lastError.message : "not connected"
    return new OvlError("no_server", `no server of the cluster answers: ${why}`, {
      hint: `tried ${this.#addresses().join(", ") || "none"}; check that a server runs and that its port is reachable; if its address has changed, ${startOnceAs("ovl join ADDR")}`,
    })
  }
}
