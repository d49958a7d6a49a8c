/**
 * Extends the leases of a big cluster's nodes when a server is lost, because thousands of its clients then queue for a
 * connection to the other servers. A new leader extends the leases of all nodes. If a server stops passing heartbeats
 * to the leader, the leader extends the leases of that server's clients. A node's next heartbeat ends its extension.
 */
import { Timer } from "../../base/clock.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { nodeLease } from "../../model/store/keys.ts"
import type { ClusterContext } from "../context.ts"
import type { ClusterSize } from "../stream/cluster-size.ts"

export const LEASE_GRACE_MS = 12_000
/**
 * A server that passes on no heartbeats for this long counts as lost. The time exceeds the heartbeat interval, and is
 * short enough that the leases of the server's clients are still running.
 */
const SERVER_SILENT_MS = 5_000
/** A lost server's clients get no extension if they are at most this fraction of the smallest big cluster. */
const FEW_CLIENTS_SHARE = 0.1

export class LeaseGrace {
  /** The server that passed on each node's last heartbeat, by node id. */
  readonly #serverOf = new Map<string, string>()
  /**
   * A timer for each server, by server id, which fires when the server has passed on no heartbeats for
   * SERVER_SILENT_MS.
   */
  readonly #silences = new Map<string, Timer>()
  readonly #unlisten: () => void
  #isLeader = false

  constructor(
    private readonly context: ClusterContext,
    private readonly size: ClusterSize,
  ) {
    this.#unlisten = context.replication.onChange(() => this.#roleChanged())
    this.#roleChanged()
  }

  /** Notes that a server has passed on the heartbeats of these nodes. Call it with each group of heartbeats. */
  heardThrough(serverId: string, nodeIds: readonly string[]): void {
    if (!this.#isLeader) return
    for (const nodeId of nodeIds) this.#serverOf.set(nodeId, serverId)
    const silence = this.#silences.getOrInsertComputed(
      serverId,
      () => new Timer(this.context.clock, () => this.#serverLost(serverId)),
    )
    silence.set(SERVER_SILENT_MS)
  }

  /** Forgets the nodes that have failed. Call it with each batch of changes to the cluster state. */
  apply({ changes }: ChangeBatch): void {
    for (const { type, id, value } of changes) if (type === "alive" && !value) this.#serverOf.delete(id)
  }

  close(): void {
    this.#unlisten()
    this.#isLeader = false
    this.#clear()
  }

  #roleChanged(): void {
    const isLeader = this.context.replication.status().role === "leader"
    if (isLeader === this.#isLeader) return
    this.#isLeader = isLeader
    this.#clear()
    if (!isLeader) return
    // The cluster state is read before `isBig`, because a server that has just started has not loaded its nodes yet.
    const { nodes } = this.context.clusterState()
    if (this.size.isBig) this.#extend([...nodes.keys()])
  }

  #serverLost(serverId: string): void {
    this.#silences.delete(serverId)
    const clients = [...this.#serverOf.keys()].filter((id) => this.#serverOf.get(id) === serverId)
    for (const id of clients) this.#serverOf.delete(id)
    if (this.size.isBig && clients.length > FEW_CLIENTS_SHARE * this.size.bigAboveClients) this.#extend(clients)
  }

  #extend(nodeIds: readonly string[]): void {
    this.context.store.extendLeases(nodeIds.map(nodeLease), LEASE_GRACE_MS)
    this.context.log.info("leases of nodes extended", { count: nodeIds.length, ms: LEASE_GRACE_MS })
  }

  #clear(): void {
    for (const silence of this.#silences.values()) silence.close()
    this.#silences.clear()
    this.#serverOf.clear()
  }
}
