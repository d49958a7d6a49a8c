/**
 * Keeps a node's workloads connected when the cluster continues from an older state: after a restored backup, a recovery
 * with an incomplete log, or a restore of etcd. Endpoints that the cluster has lost stay in this node's catalog, and so
 * in its kernel. This node reports its own endpoints again, with the same addresses, and keeps those of other nodes until
 * these nodes do the same. It also reports those that have changed since the older state, as by a reboot.
 */
import { Timer } from "../../base/clock.ts"
import type { Catalog, Change, ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { Problem } from "../../model/node.ts"
import type { AgentContext } from "../components.ts"
import type { KeptRecords } from "./kept-records.ts"
import type { UnreportedEndpoints } from "./unreported-endpoints.ts"

/** How long the endpoints of other nodes are kept without a report. These nodes reconnect within seconds. */
export const LOST_RECORDS_KEPT_MS = 30_000
/** How long a rewind is reported: nothing else shows that keys, rules and tokens went back. */
export const REWIND_SHOWN_MS = 86_400_000

/** `restore`: the cluster has a new recovery epoch. `rewind`: etcd was restored, and only nodes can notice that. */
type Cause = "restore" | "rewind"

export interface LostRecordsOptions extends Pick<AgentContext, "nodeId" | "clock" | "log"> {
  kept: KeptRecords
  unreported: Pick<UnreportedEndpoints, "keptMore">
  /** True for endpoints that this node is creating. They are new, although its catalog does not have them. */
  isCreating: (id: string) => boolean
  /** Removes endpoints of this node that the older state still has. */
  withdraw: (ids: string[]) => void
}

export class LostRecords {
  readonly #o: LostRecordsOptions
  readonly #expiry: Timer
  /** On the monotonic clock. */
  #rewindShownUntil = 0

  constructor(options: LostRecordsOptions) {
    const { kept, clock } = options
    this.#o = options
    this.#expiry = new Timer(clock, () => kept.drop([...kept.endpoints.values()].filter((each) => !kept.isOwn(each))))
  }

  /** Call when the cluster was rolled back: `before` is this node's catalog, to which `snapshot` is applied next. */
  begin(before: Catalog, snapshot: ChangeBatch, cause: Cause = "restore"): void {
    const { nodeId, kept, unreported, isCreating, withdraw, clock, log } = this.#o
    this.#rewindShownUntil = cause === "rewind" ? clock.monotonic() + REWIND_SHOWN_MS : 0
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

  problems(): Problem[] {
    if (this.#o.clock.monotonic() >= this.#rewindShownUntil) return []
    const message =
      "the cluster continues without changes that this node has seen: was etcd restored from an older backup?"
    const hint =
      "nodes report their endpoints again. If `ovl status` on a server shows etcd_rewound, that server has the changes: follow its hint. Otherwise repeat the changes to keys, rules, services, tokens and nodes since etcd's backup"
    return [{ code: "etcd_changes_lost", message, hint, level: "warning" }]
  }

  close(): void {
    this.#expiry.close()
  }
}

/** Only its own node changes an endpoint, so that node's version is the newer one. */
function hasChanged(older: EndpointRecord, catalog: Catalog): boolean {
  const now = catalog.endpoints.get(older.id)
  return now !== undefined && !Bun.deepEquals(now, older)
}

/** A member that may have endpoints which the state lacks. After a restore a voter holds that state, and has no more. */
function isAwaited(change: Change, cause: Cause): boolean {
  return change.type === "node" && change.value?.state === "member" && (cause === "rewind" || !change.value.voter)
}
