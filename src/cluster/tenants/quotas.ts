/** The quotas of tenants and their shares of the cluster's limits, as parts of the transactions that create records. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { fairShare, isWithinShare } from "../../model/tenants/fair-share.ts"
import * as keys from "../../model/store/keys.ts"
import { notFound } from "../../model/lookup.ts"
import { DEFAULT_TENANT, tenantOf } from "../../model/tenants/tenant.ts"
import type { PartPlural } from "../../model/resources.ts"
import { waitingServices } from "../../model/services/members.ts"
import type { Compare } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { Draft, type Records } from "../draft.ts"
import { changeCount } from "../record-limits.ts"
import { put, read, unchangedKey } from "../records.ts"
import { heldBy } from "../services/holders.ts"
import type { Decision } from "../transactions.ts"
import { storedTenant } from "./tenants.ts"

type Counted = "networks" | PartPlural

/**
 * The quota checks take this context for a record that is about to be created. The caller's transaction must compare
 * the stored count of that kind of record, so that a concurrent creation causes a conflict.
 */
export interface NewRecord {
  store: Records
  /** All committed records, without the changes of the transaction that is being built. */
  clusterState: ClusterState
  tenant: string
}

/**
 * Checks a new network or service against its tenant's quota, and returns the comparison of the tenant's record.
 * Errors: tenant_not_found, quota_exceeded (conflict).
 */
export function admitRecord(added: NewRecord, plural: "networks" | "services"): Compare[] {
  const { store, tenant: name } = added
  if (name === DEFAULT_TENANT) return []
  const { tenant, compare } = storedTenant(store, name)
  if (tenant.name !== name) throw notFound("tenant", name)
  const max = (plural === "networks" ? tenant.maxNetworks : tenant.maxServices) ?? null
  if (max === null || ownCount(added, plural) <= max) return [compare]
  const [waiting] = plural === "services" ? waitingServices(added.clusterState.of(name)) : []
  throw heldBy(waiting, quotaExceeded(name, max, plural))
}

/** Whether a new record is within the cluster's limit, or else within its tenant's equal part of that limit. */
export function hasRoom(added: NewRecord, plural: Counted, limit: number): boolean {
  const share = fairShare(limit, added.clusterState.records("tenants").size)
  return isWithinShare({ total: countOf(added.store, plural) + 1, limit, own: () => ownCount(added, plural), share })
}

/**
 * Returns the tenant's record count, including the record being created. All records that the uncommitted transaction
 * adds count for this tenant, because such a transaction changes the records of only one tenant.
 */
function ownCount({ store, clusterState, tenant }: NewRecord, plural: Counted): number {
  const staged = store instanceof Draft ? countOf(store, plural) - countOf(store.base, plural) : 0
  return clusterState.of(tenant).records(plural).size + staged + 1
}

function countOf(store: Records, plural: Counted): number {
  if (plural !== "networks") return changeCount(store, plural, 0).value
  return read<{ count: number }>(store, keys.NETWORKS_CURSOR_KEY)?.count ?? 0
}

/**
 * Checks new endpoints against their tenants' quotas. Adds to the decision a key that every creation of the tenant's
 * endpoints rewrites, so that two concurrent creations cannot both use the same free quota. Each endpoint in `replaced`
 * frees one place in its tenant's quota. Errors: quota_exceeded (conflict).
 */
export function admitEndpoints(
  { store, clusterState }: ClusterContext,
  decision: Decision<EndpointRecord[]>,
  replaced: readonly EndpointRecord[],
): Decision<EndpointRecord[]> {
  for (const [name, created] of Map.groupBy(decision.result, tenantOf)) {
    if (name === DEFAULT_TENANT) continue
    const { tenant, compare } = storedTenant(store, name)
    const added = created.length - replaced.filter((each) => each.tenant === name).length
    if (
      tenant.maxEndpoints !== null &&
      added > 0 &&
      clusterState().of(name).endpoints.size + added > tenant.maxEndpoints
    )
      throw quotaExceeded(name, tenant.maxEndpoints, "endpoints")
    const unchanged = unchangedKey(store, keys.lastEndpointKey(name))
    decision.compare.push(compare, unchanged)
    decision.operations.push(put(unchanged.key, unchanged.modRevision))
  }
  return decision
}

export function quotaExceeded(name: string, max: number, what: string): OvlError {
  return new OvlError("quota_exceeded", `tenant ${name}: its quota of ${what} is ${max}`, {
    hint: "remove some, or have an administrator raise it with `ovl tenant update`",
  })
}
