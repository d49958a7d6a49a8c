/** The quotas of tenants, as parts of the transactions that create networks and endpoints. */
import { OvlError } from "../../base/errors.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import * as keys from "../../model/keys.ts"
import { notFound } from "../../model/lookup.ts"
import { DEFAULT_TENANT, tenantOf } from "../../model/tenant.ts"
import type { Compare } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import type { Records } from "../draft.ts"
import { put, readVersioned } from "../records.ts"
import type { Decision } from "../transactions.ts"
import { storedTenant } from "./tenants.ts"

/** The caller compares the cursor of networks, which every creation changes. Errors: tenant_not_found, quota_exceeded. */
export function admitNetwork(store: Records, name: string): Compare[] {
  if (name === DEFAULT_TENANT) return []
  const { tenant, compare } = storedTenant(store, name)
  if (tenant.name !== name) throw notFound("tenant", name)
  const { maxNetworks: max } = tenant
  if (max !== null && store.range(keys.networkNamesPrefix(name), { limit: max + 1 }).entries.length >= max)
    throw quotaExceeded(name, max, "networks")
  return [compare]
}

/**
 * The decision with a key that every creation of the tenant changes, so that no two count the same room. Each endpoint of
 * `replaced` makes room for one of its tenant. Errors: quota_exceeded (conflict).
 */
export function admitEndpoints(
  { store, catalog }: ClusterContext,
  decision: Decision<EndpointRecord[]>,
  replaced: readonly EndpointRecord[],
): Decision<EndpointRecord[]> {
  for (const [name, created] of Map.groupBy(decision.result, tenantOf)) {
    if (name === DEFAULT_TENANT) continue
    const { tenant, compare } = storedTenant(store, name)
    const added = created.length - replaced.filter((each) => each.tenant === name).length
    if (tenant.maxEndpoints !== null && added > 0 && catalog().of(name).endpoints.size + added > tenant.maxEndpoints)
      throw quotaExceeded(name, tenant.maxEndpoints, "endpoints")
    const key = keys.lastEndpointKey(name)
    const { modRevision } = readVersioned(store, key)
    decision.compare.push(compare, { key, modRevision })
    decision.operations.push(put(key, modRevision))
  }
  return decision
}

function quotaExceeded(name: string, max: number, what: "networks" | "endpoints"): OvlError {
  return new OvlError("quota_exceeded", `tenant ${name}: its quota of ${what} is ${max}`, {
    hint: "remove some, or have an administrator raise it with `ovl tenant update`",
  })
}
