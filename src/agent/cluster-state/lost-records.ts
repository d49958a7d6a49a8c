/**
 * Keeps a node's workloads connected when the cluster continues from an older state: after a restored backup, a
 * recovery with an incomplete log, a restore of etcd, or reverted disks. Endpoints that the cluster has lost stay in
 * this node's cluster state, and so in its kernel. This node reports its own endpoints again, with the same addresses,
 * and keeps the endpoints of other nodes until those nodes do the same. It also reports its endpoints that have changed
 * since the older state, for example by a reboot.
 */
import { Timer } from "../../base/clock.ts"
import type { ClusterState, Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { AgentContext } from "../components.ts"
import type { KeptRecords } from "./kept-records.ts"
import type { UnreportedEndpoints } from "./unreported-endpoints.ts"

/** How long the endpoints of other nodes are kept without a report. These nodes reconnect within seconds. */
export const LOST_RECORDS_KEPT_MS = 30_000

/**
 * Why the cluster has an older state. `restore`: the cluster has a new recovery epoch. `rewind`: etcd or the servers'
 * disks were reverted, which only the nodes notice.
 */
type Cause = "restore" | "rewind"

export interface LostRecordsOptions extends Pick<AgentContext, "nodeId" | "clock" | "log"> {
  kept: KeptRecords
  unreported: Pick<UnreportedEndpoints, "keptMore">
  /**
   * Whether this node is creating the endpoint. Such an endpoint is new, not removed, although the node lacks its
   * record.
   */
  isCreating: (id: string) => boolean
  /** Removes from the cluster the endpoints that this node had already removed, but that the older state still has. */
  withdraw: (ids: string[]) => void
}

export class LostRecords {
  readonly #expiry: Timer

  constructor(private readonly deps: LostRecordsOptions) {
    const { kept, clock } = deps
    this.#expiry = new Timer(clock, () => kept.drop([...kept.endpoints.values()].filter((each) => !kept.isOwn(each))))
  }

  /**
   * Keeps the records that the cluster has lost. Call when the cluster was rolled back: `before` is this node's cluster
   * state, to which `snapshot` is applied next.
   */
  begin(before: ClusterState, snapshot: ChangeBatch, cause: Cause = "restore"): void {
    const { nodeId, kept, unreported, isCreating, withdraw, log } = this.deps
    const known = new Set(snapshot.changes.map(({ id }) => id))
    const awaited = new Set(snapshot.changes.flatMap((change) => (isAwaited(change, cause) ? change.id : [])))
    const older = snapshot.changes.flatMap((change) =>
      change.type === "endpoint" && change.value?.nodeId === nodeId ? change.value : [],
    )
    const changed = new Set(older.filter((each) => hasChanged(each, before)).map(({ id }) => id))
    for (const endpoint of before.endpoints.values()) {
      const network = before.networks.get(endpoint.networkId)
      const isLost = !known.has(endpoint.id) || changed.has(endpoint.id)
      if (!isLost || !awaited.has(endpoint.nodeId) || !network) continue
      kept.endpoints.set(endpoint.id, endpoint)
      if (!known.has(network.id)) kept.networks.set(network.id, network)
      const tenant = before.records("tenants").get(foldName(network.tenant))
      if (tenant && !known.has(tenant.id)) kept.tenants.set(tenant.id, tenant)
    }
    const removed = older.map(({ id }) => id).filter((id) => !before.endpoints.has(id) && !isCreating(id))
    if (removed.length > 0) withdraw(removed)
    log.warn("the cluster continues from an older state", { lost: kept.endpoints.size, removed: removed.length })
    if (kept.endpoints.size === 0) return
    unreported.keptMore()
    this.#expiry.set(LOST_RECORDS_KEPT_MS)
  }

  close(): void {
    this.#expiry.close()
  }
}

/**
 * Whether this node's version of the endpoint differs from `older`. Only an endpoint's own node changes it, so that
 * node's version is the newer one.
 */
function hasChanged(older: EndpointRecord, clusterState: ClusterState): boolean {
  const now = clusterState.endpoints.get(older.id)
  return now !== undefined && !Bun.deepEquals(now, older)
}

/**
 * Whether the change is the record of a node that may have endpoints which the older state lacks. After a restore that
 * excludes voters, because the restored state is their own.
 */
function isAwaited(change: Change, cause: Cause): boolean {
  return change.type === "node" && change.value?.state === "member" && (cause === "rewind" || !change.value.voter)
}
