/**
 * A client's connection to a server: one connection to the first server that answers. Each client starts at another
 * server, which spreads them, and slow servers are tried in parallel. A connection attempt takes at most
 * CONNECT_TIMEOUT_MS; between two failed rounds callers are refused at once.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Catalog } from "../../model/catalog.ts"
import { formatAddress, parseAddress } from "../../transport/address.ts"
import type { ClusterIdentity, ConnectOptions, NodeCredentials, PeerConnection } from "../../transport/peer.ts"
import { connectTls } from "../../transport/tls/connect-tls.ts"
import { type Identity, saveIdentity } from "../host/identity.ts"

/** The next server is tried in parallel when a connection takes longer than this. */
const CONNECT_STAGGER_MS = 250
const CONNECT_TIMEOUT_MS = 2_000
/** Servers tried in one round. */
const SERVERS_PER_ROUND_MAX = 32
/** Shortest time between two switches away from a server that has no leader. */
const SERVER_SWITCH_PAUSE_MS = 2_000
/** Candidate addresses tried at the same time. */
const CANDIDATES_AT_ONCE_MAX = 8
/** After a round without an answer, callers are refused at once for this time. */
const RETRY_PAUSE_MS = 200

type Connect = (options: ConnectOptions & { credentials: NodeCredentials }) => Promise<PeerConnection>

export interface ServerConnectorOptions {
  servers: () => string[]
  credentials: NodeCredentials
  /** Called at each try, because the recovery epoch may have risen. */
  expect: () => ClusterIdentity
  /** Called when a server has a later recovery epoch than expected. */
  onEpoch: (epoch: number) => void
  /** Index of the first server to try; any number, best a different one on each client. */
  start: number
  clock: Clock
  log: Log
  connect?: Connect
}

function rotated<T>(items: readonly T[], by: number): T[] {
  return items.map((_, index) => items[(index + by) % items.length]!)
}

export class ServerConnector {
  readonly #options: ServerConnectorOptions
  #connection: PeerConnection | null = null
  #connecting: Promise<PeerConnection> | null = null
  #pausedUntil = 0
  #switchAfter = 0
  /** The server that answered last, and the one that this client switched away from. */
  #preferred: string | null = null
  #avoided: string | null = null
  #lastError: OvlError | null = null
  /** Candidate addresses being tried, or tried a moment ago. */
  readonly #candidates = new Set<string>()
  #closed = false

  constructor(options: ServerConnectorOptions) {
    this.#options = options
  }

  get connected(): boolean {
    return this.#connection !== null
  }

  /** The current connection, or a new one. Errors: `no_server` (unavailable), or the server's refusal. */
  connection(): Promise<PeerConnection> {
    if (this.#connection) return Promise.resolve(this.#connection)
    if (this.#connecting) return this.#connecting
    if (this.#closed || this.#options.clock.monotonic() < this.#pausedUntil)
      return Promise.reject(this.#refusal() ?? this.#noServer())
    this.#connecting = this.#connect().finally(() => {
      this.#connecting = null
    })
    return this.#connecting
  }

  /** Call when the connected server has no leader or does not answer. Connects to another server, if there is one. */
  switchServer(connection: PeerConnection): void {
    const { clock, log } = this.#options
    const others = this.#serversInOrder().filter((address) => address !== connection.remote.address)
    if (connection !== this.#connection || others.length === 0 || clock.monotonic() < this.#switchAfter) return
    this.#switchAfter = clock.monotonic() + SERVER_SWITCH_PAUSE_MS
    this.#avoided = connection.remote.address
    this.#connectFirst(others).then(
      (better) => {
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
    const isKnown = addresses.some((address) => address === this.#connection?.remote.address)
    if (this.#closed || first === undefined || isKnown || this.#candidates.has(first)) return
    if (this.#candidates.size >= CANDIDATES_AT_ONCE_MAX) return
    this.#candidates.add(first)
    this.#connectFirst(addresses.slice(0, SERVERS_PER_ROUND_MAX))
      .then(
        (found) => (this.#closed ? found.close() : void this.#use(found)),
        (error) => this.#options.log.debug("no server at the candidate address", { why: asOvlError(error).message }),
      )
      .finally(() => {
        this.#options.clock.after(RETRY_PAUSE_MS, () => this.#candidates.delete(first))
      })
  }

  /** Call when this host's address has changed: connections from the old one are dead and would time out late. */
  reconnect(): void {
    const connection = this.#connection
    this.#connection = null
    this.#pausedUntil = 0
    connection?.close()
  }

  close(): void {
    this.#closed = true
    this.#connection?.close()
  }

  async #connect(): Promise<PeerConnection> {
    try {
      return this.#use(await this.#connectFirst(this.#serversInOrder()))
    } catch (error) {
      if (!this.#closed) this.#lastError = asOvlError(error)
      this.#pausedUntil = this.#options.clock.monotonic() + RETRY_PAUSE_MS
      throw this.#refusal() ?? this.#noServer()
    }
  }

  /** Orders the servers from this client's start index, with the last working one first and the abandoned one last. */
  #serversInOrder(): string[] {
    const servers = this.#options.servers().slice(0, SERVERS_PER_ROUND_MAX)
    const { start } = this.#options
    const own = rotated(servers, start)
    // The second choice differs too, so that the clients of a lost server do not all move to the same one.
    const round = [...own.slice(0, 1), ...rotated(own.slice(1), Math.floor(start / SERVERS_PER_ROUND_MAX))]
    const rank = (address: string) => (address === this.#avoided ? 2 : address === this.#preferred ? 0 : 1)
    return round.sort((a, b) => rank(a) - rank(b))
  }

  /**
   * Connects to the servers in order, starting the next one when one fails or takes long. Rejects with a server's
   * refusal, else with the last error.
   */
  #connectFirst(servers: readonly string[]): Promise<PeerConnection> {
    const { credentials, expect, clock, connect = connectTls } = this.#options
    return new Promise((resolve, reject) => {
      let [started, failed] = [0, 0]
      let settled = false
      let worst: OvlError | null = null
      let cancelStagger = () => {}
      const end = () => {
        settled = true
        cancelStagger()
        cancelDeadline()
      }
      const fail = () => {
        end()
        reject(
          worst ?? new OvlError("peer_timeout", "no server accepted a connection in time", { kind: "unavailable" }),
        )
      }
      const cancelDeadline = clock.after(CONNECT_TIMEOUT_MS, fail)
      const next = () => {
        cancelStagger()
        const address = servers[started]
        if (settled || address === undefined) return
        started++
        cancelStagger = clock.after(CONNECT_STAGGER_MS, next)
        connect({ address, credentials, expect: expect(), timeoutMs: CONNECT_TIMEOUT_MS, clock }).then(
          (connection) => {
            if (settled) return connection.close()
            end()
            resolve(connection)
          },
          (thrown) => {
            const error = asOvlError(thrown)
            if (worst?.kind !== "forbidden") worst = error
            failed++
            if (settled) return
            if (failed === servers.length) fail()
            else next()
          },
        )
      }
      if (servers.length === 0) fail()
      else next()
    })
  }

  #use(connection: PeerConnection): PeerConnection {
    if (this.#closed) {
      connection.close()
      throw this.#noServer()
    }
    const { address, cluster } = connection.remote
    const before = this.#connection
    this.#connection = connection
    before?.close()
    this.#preferred = address
    if (address === this.#avoided) this.#avoided = null
    this.#lastError = null
    this.#options.log.info("connected to a server", { address })
    if (cluster.recoveryEpoch > this.#options.expect().recoveryEpoch) this.#options.onEpoch(cluster.recoveryEpoch)
    connection.onClose((error) => {
      if (this.#connection === connection) this.#connection = null
      if (error) this.#lastError = error
      // Try the other servers first.
      if (this.#preferred === address) this.#preferred = null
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
      kind: "unavailable",
      hint: `tried ${this.#options.servers().join(", ") || "none"}; check that a server runs and that its port is reachable; if its address has changed: ovl join ADDR`,
    })
  }
}

/** `ADDR:PORT` of every member server, sorted. */
function serverAddresses(catalog: Pick<Catalog, "nodes">): string[] {
  const servers = [...catalog.nodes.values()].filter((node) => node.role === "server" && node.state === "member")
  return servers.flatMap((node) => (node.peerAddress === null ? [] : [node.peerAddress])).sort()
}

/** The same at the public addresses that servers have. */
function publicAddresses(catalog: Pick<Catalog, "nodes">): string[] {
  return [...catalog.nodes.values()].flatMap(({ state, peerAddress, publicAddress: host }) =>
    state === "member" && peerAddress && host ? [formatAddress({ ...parseAddress(peerAddress), host })] : [],
  )
}

/**
 * Saves the servers' addresses from their records in `node.json`, so that a client finds its cluster again as long as
 * one server has kept its address. An empty catalog changes nothing.
 */
export function saveServerAddresses(options: {
  identity: Identity
  dataDir: string
  catalog: Catalog
  log: Log
}): void {
  const { identity, dataDir, catalog, log } = options
  const isBehindNat = catalog.nodes.get(identity.nodeId)?.nat
  const current = [...serverAddresses(catalog), ...(isBehindNat ? publicAddresses(catalog) : [])].sort()
  if (current.length === 0 || current.join() === identity.servers.toSorted().join()) return
  identity.servers = current
  try {
    saveIdentity(dataDir, identity)
  } catch (error) {
    log.warn("cannot save the addresses of the servers", { why: messageOf(error) })
  }
}
