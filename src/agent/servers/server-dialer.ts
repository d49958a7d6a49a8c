/** Opens all of a node's connections to servers, at the directory's addresses, and records which address worked. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { connectFirst, resolveAddress } from "../../transport/connect-first.ts"
import type { ClusterIdentity, ConnectOptions, PeerConnection, RecoveryWitness } from "../../transport/peer.ts"
import { resolveHost } from "../../transport/resolve.ts"
import { CheckedSockets } from "../../transport/tls/checked-sockets.ts"
import { connectTls } from "../../transport/tls/connect-tls.ts"
import { Introductions } from "../../transport/tls/introductions.ts"
import { clusterIdentity, credentialsOf, type Identity } from "../host/identity.ts"
import { pinnedKeys } from "./key-pins.ts"
import type { ServerDirectory } from "./server-directory.ts"
import { OldNodes } from "./old-nodes.ts"

const CONNECT_TIMEOUT_MS = 2_000

type Limits = Pick<ConnectOptions, "timeoutMs" | "limits">

/** Opens a new connection, which the caller closes. Errors: the server's refusal, else of kind unavailable. */
export type ConnectServer = (nodeId: string, options?: Limits) => Promise<PeerConnection>

export interface ServerDialerOptions {
  identity: Identity
  directory: ServerDirectory
  witness?: RecoveryWitness
  clock: Clock
  /** Opens one connection. The default is TLS with the node's certificate. */
  connect?: (options: ConnectOptions) => Promise<PeerConnection>
  resolve?: typeof resolveHost
}

export class ServerDialer {
  readonly directory: ServerDirectory
  /** The cluster's identity, whose recovery epoch is current at each use. */
  readonly cluster: ClusterIdentity
  /** The nodes that were refused for their version, by this dialer or by a listener that uses `cluster`. */
  readonly oldNodes: OldNodes
  readonly sockets: CheckedSockets
  readonly #options: Required<Omit<ServerDialerOptions, "witness">>

  constructor(options: ServerDialerOptions) {
    const { identity } = options
    const sockets = new CheckedSockets(pinnedKeys(identity, () => null))
    const introductions = new Introductions(options.clock)
    const connect = (to: ConnectOptions) =>
      connectTls({ ...to, credentials: credentialsOf(identity), sockets }).catch((error) => {
        if (asOvlError(error).code === "peer_wrong_cluster") introductions.make(to.address, credentialsOf(identity))
        throw error
      })
    this.sockets = sockets
    this.#options = { connect, resolve: resolveHost, ...options }
    this.directory = options.directory
    this.oldNodes = new OldNodes(options.clock)
    this.cluster = clusterIdentity(identity, { witness: options.witness, versionWitness: this.oldNodes })
  }

  /**
   * Connects to the given server. Only a client also tries the addresses given to `join`. A server leaves them to its
   * search for other servers, because Raft retries too often to try them each time.
   */
  readonly toServer: ConnectServer = (nodeId, options) => {
    const others = this.#options.identity.role === "client" ? this.directory.joinAddresses : []
    return this.#first([...this.directory.candidates(nodeId), ...others], { ...options, nodeId })
  }

  /** Connects to whichever server answers first. Errors: a server's refusal, else of kind unavailable. */
  toAny(addresses: readonly string[]): Promise<PeerConnection> {
    return this.#first(addresses, {})
  }

  /**
   * Makes one attempt at the address, without updating the directory. Errors: peer_removed, and those of `connectTls`.
   */
  async at(address: string, options: Limits & Pick<ConnectOptions, "nodeId" | "onStep">): Promise<PeerConnection> {
    const { connect, clock } = this.#options
    const connection = await connect({
      timeoutMs: CONNECT_TIMEOUT_MS,
      ...options,
      address,
      expect: this.cluster,
      clock,
    })
    const { identity, cluster } = connection.remote
    if (!this.directory.isRemoved(identity.nodeId, cluster.recoveryEpoch)) return connection
    connection.close()
    throw new OvlError(
      "peer_removed",
      `connecting to ${address}: server ${identity.name} was removed from the cluster`,
      {
        hint: `if the cluster has another server, \`ovl down --all\` on ${identity.name} stops its workloads and deletes its data; otherwise see \`ovl explain peer_removed\``,
      },
    )
  }

  /** Resolves a `host:port` to addresses with IP hosts. The result is empty if the name cannot be resolved. */
  resolve(address: string): Promise<string[]> {
    return resolveAddress(address, this.#options.resolve).catch(() => [])
  }

  async #first(addresses: readonly string[], options: Limits & { nodeId?: string }): Promise<PeerConnection> {
    const { resolve, clock } = this.#options
    const { timeoutMs = CONNECT_TIMEOUT_MS, nodeId } = options
    const connect = (address: string, onStep: () => void) => this.at(address, { ...options, timeoutMs, onStep })
    const isOneServer = nodeId !== undefined
    const connection = await connectFirst({ addresses, connect, resolve, timeoutMs, isOneServer, clock })
    this.directory.reached(connection.remote.identity, connection.remote.address)
    return connection
  }
}
