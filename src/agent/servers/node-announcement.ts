/**
 * Announces this daemon as the running instance of its node. The cluster refuses a machine that runs with a copy of the
 * node's data, such as a cloned disk, while the original sends heartbeats. A client uses no connection before the
 * cluster has accepted the instance, so that a copy can change nothing.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { PendingRequests } from "../../cluster/requests/methods.ts"
import { runningElsewhere } from "../../cluster/nodes/instances.ts"
import type { Params } from "../../cluster/rpc/methods.ts"
import { callServer } from "../../cluster/rpc/remote-cluster.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { parseAddress } from "../../transport/address.ts"
import type { PeerConnection } from "../../transport/peer.ts"
import { connectTls } from "../../transport/tls/connect-tls.ts"
import { clusterIdentity, credentialsOf, type Identity } from "../host/identity.ts"
import { deviceWithAddress } from "../underlay/choose-vtep.ts"

export interface NodeAnnouncementOptions {
  nodeId: string
  /** The node's address at the start of the daemon. */
  address: string
  bootId: string
  random: Random
}

export class NodeAnnouncement {
  /** The node's current address. */
  address: string
  /** Rejects when the cluster refuses this instance. It never resolves. */
  readonly refused: Promise<never>
  readonly #refuse: (error: OvlError) => void
  readonly #nodeId: string
  readonly #bootId: string
  readonly #instance: string
  readonly #byConnection = new WeakMap<PeerConnection, Promise<void>>()
  #latest: Promise<void> = Promise.resolve()
  #isAccepted = false
  readonly #heard = Promise.withResolvers<void>()

  constructor({ nodeId, address, bootId, random }: NodeAnnouncementOptions) {
    const { promise, reject } = Promise.withResolvers<never>()
    this.refused = promise
    promise.catch(() => {})
    this.#refuse = reject
    this.address = address
    this.#nodeId = nodeId
    this.#bootId = bootId
    this.#instance = randomHex(random, 32)
  }

  /** Resolves when the leader has answered a heartbeat of this instance. */
  get heard(): Promise<void> {
    return this.#heard.promise
  }

  get params(): Params<"announceNode"> {
    return { nodeId: this.#nodeId, instance: this.#instance, address: this.address, bootId: this.#bootId }
  }

  /**
   * Announces this daemon over a new connection, unless the cluster has accepted it already. Errors:
   * node_running_elsewhere (conflict).
   */
  announceOver(connection: PeerConnection): Promise<void> {
    if (this.#isAccepted) return Promise.resolve()
    const known = this.#byConnection.get(connection)
    if (known) return known
    // Other errors, such as no leader, leave the connection usable for reading; the next heartbeat announces again.
    const announced = callServer(connection, "announceNode", this.params).then(
      () => {
        this.#isAccepted = true
      },
      (error) => this.#check(error),
    )
    this.#byConnection.set(connection, announced)
    this.#latest = announced.catch(() => {})
    return announced
  }

  /** Resolves when no announcement over a new connection is in progress. */
  settled(): Promise<void> {
    return this.#latest
  }

  /**
   * Sends a heartbeat. After `peer_timeout` or `no_server` a client changes servers, so the call is repeated once
   * before it counts as failed. Errors: those of `announceNode`.
   */
  heartbeat(cluster: Pick<Cluster, "announceNode">): Promise<PendingRequests> {
    return this.#sendHeartbeat(cluster).catch((error) => {
      const { code } = asOvlError(error)
      if (code !== "peer_timeout" && code !== "no_server") throw error
      return this.#sendHeartbeat(cluster)
    })
  }

  async #sendHeartbeat(cluster: Pick<Cluster, "announceNode">): Promise<PendingRequests> {
    const pending = await cluster.announceNode(this.params).catch((error) => {
      this.#check(error)
      throw error
    })
    this.#heard.resolve()
    return pending
  }

  #check(thrown: unknown): void {
    const error = asOvlError(thrown)
    if (error.code !== "node_running_elsewhere") return
    this.#refuse(error)
    throw error
  }
}

/** Timeout for connecting to one server. */
const CONNECT_TIMEOUT_MS = 2_000

export interface OnlyInstanceOptions {
  identity: Identity
  /** This host's address. */
  address: string
  announcement: NodeAnnouncement
  kernel: Pick<Kernel, "hostFacts">
  clock: Clock
  connect?: typeof connectTls
}

/**
 * Checks at the start of a server whether its data directory is a copy: two servers with one identity would vote twice.
 * The original is asked at its recorded address, which also works for a cluster's only server; other servers are asked
 * too. Call before the server takes part in Raft. A server that starts at its recorded address is not a copy, and does
 * not wait. Errors: node_running_elsewhere (conflict).
 */
export async function requireOnlyInstance(options: OnlyInstanceOptions): Promise<void> {
  const { identity, address, kernel } = options
  if (identity.address === address) return
  const facts = kernel.hostFacts()
  const known = (identity.knownServers ?? []).flatMap(({ addresses }) => addresses)
  const others = [...new Set([...identity.servers, ...known])].filter(
    (server) => deviceWithAddress(facts, parseAddress(server).host) === null,
  )
  await Promise.all(others.map((server) => askServer(server, options)))
}

async function askServer(server: string, options: OnlyInstanceOptions): Promise<void> {
  const { identity, address, announcement, clock, connect = connectTls } = options
  const connection = await connect({
    address: server,
    credentials: credentialsOf(identity),
    expect: clusterIdentity(identity),
    timeoutMs: CONNECT_TIMEOUT_MS,
    clock,
  }).catch(() => null)
  if (connection === null) return
  try {
    if (connection.remote.identity.nodeId === identity.nodeId)
      throw runningElsewhere(identity.name, { address: parseAddress(server).host }, { address })
    await announcement.announceOver(connection)
  } catch (error) {
    if (asOvlError(error).code === "node_running_elsewhere") throw error
  } finally {
    connection.close()
  }
}
