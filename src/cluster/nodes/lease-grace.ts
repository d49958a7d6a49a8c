/**
 * Gives the nodes of a big cluster more time when a server is lost: thousands of its clients then queue for a connection
 * to the others. A new leader extends the leases of all nodes. A leader to which a server stops passing heartbeats
 * extends those of that server's clients. The next heartbeat of a node ends its extension.
 */
import { Timer } from "../../base/clock.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { nodeLease } from "../../model/keys.ts"
import type { ClusterContext } from "../context.ts"
import type { ClusterSize } from "../stream/cluster-size.ts"

export const LEASE_GRACE_MS = 12_000
/** Longer than the interval of heartbeats, and short enough for the leases of the last ones to be running. */
const SERVER_SILENT_MS = 5_000
/** The clients of a server need no more time if they are fewer than this share of the smallest big cluster. */
const FEW_CLIENTS_SHARE = 0.1

export class LeaseGrace {
  readonly #context: ClusterContext
  readonly #size: ClusterSize
  /** By node: the server that has passed on its last heartbeat. */
  readonly #serverOf = new Map<string, string>()
  /** By server. */
  readonly #silences = new Map<string, Timer>()
  readonly #unlisten: () => void
  #isLeader = false

  constructor(context: ClusterContext, size: ClusterSize) {
    this.#context = context
    this.#size = size
    this.#unlisten = context.replication.onChange(() => this.#roleChanged())
    this.#roleChanged()
  }

  /** Call with each group of heartbeats. */
  heardThrough(serverId: string, nodeIds: readonly string[]): void {
    if (!this.#isLeader) return
    for (const nodeId of nodeIds) this.#serverOf.set(nodeId, serverId)
    const silence = this.#silences.get(serverId) ?? new Timer(this.#context.clock, () => this.#serverLost(serverId))
    this.#silences.set(serverId, silence)
    silence.set(SERVER_SILENT_MS)
  }

  /** Call with each batch of the catalog. */
  apply({ changes }: ChangeBatch): void {
    for (const { type, id, value } of changes) if (type === "alive" && !value) this.#serverOf.delete(id)
  }

  close(): void {
    this.#unlisten()
    this.#isLeader = false
    this.#clear()
  }

  #roleChanged(): void {
    const isLeader = this.#context.replication.status().role === "leader"
    if (isLeader === this.#isLeader) return
    this.#isLeader = isLeader
    this.#clear()
    if (!isLeader) return
    // First, since a server that has just started has not read its nodes yet.
    const { nodes } = this.#context.catalog()
    if (this.#size.isBig) this.#extend([...nodes.keys()])
  }

  #serverLost(serverId: string): void {
    this.#silences.delete(serverId)
    const clients = [...this.#serverOf.keys()].filter((id) => this.#serverOf.get(id) === serverId)
    for (const id of clients) this.#serverOf.delete(id)
    if (this.#size.isBig && clients.length > FEW_CLIENTS_SHARE * this.#size.bigAboveClients) this.#extend(clients)
  }

  #extend(nodeIds: readonly string[]): void {
    this.#context.store.extendLeases(nodeIds.map(nodeLease), LEASE_GRACE_MS)
    this.#context.log.info("leases of nodes extended", { count: nodeIds.length, ms: LEASE_GRACE_MS })
  }

  #clear(): void {
    for (const silence of this.#silences.values()) silence.close()
    this.#silences.clear()
    this.#serverOf.clear()
  }
}
