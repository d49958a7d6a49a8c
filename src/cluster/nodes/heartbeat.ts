/** A node is alive while it holds its lease, to which the key `ovl/alive/<id>` is tied. */
import { waitAtMost } from "../../base/clock.ts"
import { nullIfCode } from "../../base/errors.ts"
import { NODE_LEASE_TTL_MS } from "../limits.ts"
import type { Operation, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import * as keys from "../../model/store/keys.ts"
import { type Decision, livenessLock, NO_CHANGE } from "../transactions.ts"
import { put } from "../records.ts"
import { versionedNodeInCluster, nodeInCluster } from "./nodes.ts"
import { nodeRecords } from "./node-records.ts"

/** In a cluster with more nodes than this, heartbeats are grouped so that they share one confirmation of leadership. */
const UNGROUPED_NODES_MAX = 200
const HEARTBEAT_GROUP_MS = 20

export class Heartbeats {
  #group: Promise<void> | null = null
  /** Callbacks that are called with the node id of each heartbeat. */
  readonly #listeners = new Set<(nodeId: string) => void>()

  constructor(private readonly context: ClusterContext) {}

  /**
   * Renews the node's lease for NODE_LEASE_TTL_MS, or grants a new one where it had expired.
   * Errors: node_not_found, not_member.
   */
  async receive(nodeId: string): Promise<void> {
    const { store } = this.context
    nodeInCluster(store, nodeId)
    for (const listener of this.#listeners) listener(nodeId)
    if (nodeRecords(store).size > UNGROUPED_NODES_MAX) await this.#nextGroup()
    const lease = keys.nodeLease(nodeId)
    const isAlive = store.get(keys.aliveKey(nodeId))?.lease === lease
    const isRenewed = isAlive && (await store.renewLease(lease).then(() => true, ignoreUnknownLease))
    if (!isRenewed) await markAlive(this.context, nodeId, lease)
  }

  /**
   * Renews the leases of several live nodes at once. Returns the nodes whose lease has expired meanwhile. Errors:
   * not_leader.
   */
  async renew(nodeIds: readonly string[]): Promise<string[]> {
    for (const listener of this.#listeners) for (const nodeId of nodeIds) listener(nodeId)
    const unknown = new Set(await this.context.store.renewLeases(nodeIds.map(keys.nodeLease)))
    return unknown.size === 0 ? [] : nodeIds.filter((id) => unknown.has(keys.nodeLease(id)))
  }

  /** Waits for a heartbeat from each of the nodes. Returns the nodes that have sent no heartbeat within `timeoutMs`. */
  async silentAmong(nodeIds: readonly string[], timeoutMs: number): Promise<Set<string>> {
    const silent = new Set(nodeIds)
    const { promise: allHeard, resolve } = Promise.withResolvers<void>()
    const listener = (nodeId: string) => {
      if (silent.delete(nodeId) && silent.size === 0) resolve()
    }
    this.#listeners.add(listener)
    if (silent.size > 0) await waitAtMost(this.context.clock, timeoutMs, allHeard)
    this.#listeners.delete(listener)
    return silent
  }

  #nextGroup(): Promise<void> {
    this.#group ??= new Promise((resolve) => {
      this.context.clock.after(HEARTBEAT_GROUP_MS, () => {
        this.#group = null
        resolve()
      })
    })
    return this.#group
  }
}

async function markAlive({ store, transactions }: ClusterContext, nodeId: string, lease: string): Promise<void> {
  nodeInCluster(store, nodeId)
  await transactions.runExclusive(livenessLock(nodeId), async () => {
    const renewed = await store.renewLease(lease).then(() => true, ignoreUnknownLease)
    if (!renewed) await store.grantLease(lease, NODE_LEASE_TTL_MS)
  })
  await transactions.run([livenessLock(nodeId)], () => decideAlive(store, nodeId, lease))
}

function decideAlive(store: Store, nodeId: string, lease: string): Decision<null> {
  const { unchanged } = versionedNodeInCluster(store, nodeId)
  const present = store.get(keys.aliveKey(nodeId))
  if (present?.lease === lease) return NO_CHANGE
  return {
    compare: [unchanged, { lease, exists: true }],
    operations: [{ ...put(keys.aliveKey(nodeId), true), lease } as Operation],
    result: null,
  }
}

export const ignoreUnknownLease = nullIfCode("lease_unknown")
