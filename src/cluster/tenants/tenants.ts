/** Creates and changes tenants, and reports their usage of the store. */
import { nullIfCode, OvlError } from "../../base/errors.ts"
import * as keys from "../../model/store/keys.ts"
import { notFound } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { recordKey } from "../../model/resources.ts"
import {
  DEFAULT_TENANT,
  type Quotas,
  type TenantRecord,
  type TenantSpec,
  TENANTS_MAX,
} from "../../model/tenants/tenant.ts"
import { refuseDefault } from "../../model/tenants/tenant-removal.ts"
import type { Compare, Store } from "../../store/store.ts"
import { type ClusterContext, clusterRecord, timestamp } from "../context.ts"
import type { Records } from "../draft.ts"
import { changeCount, recordExists, recordsExhausted } from "../record-limits.ts"
import { absent, put, versionedRecord, writeRecord } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { NODES_LOCK, tenantLock } from "../transactions.ts"

/**
 * Returns the record of a tenant other than `default`, and a comparison that holds while the record is unchanged.
 * Errors: tenant_not_found.
 */
export function storedTenant(store: Records, name: string): { tenant: TenantRecord; compare: Compare } {
  const id = foldName(name)
  const { value: tenant, unchanged } = versionedRecord(store, "tenants", id)
  if (!tenant) throw notFound("tenant", name)
  return { tenant, compare: unchanged }
}

/**
 * Returns the tenants' names as their records spell them, sorted and without repeats, for a token or a node. The
 * comparisons hold while the records are unchanged. Errors: tenant_not_found.
 */
export function storedTenants(store: Records, names: readonly string[]): { names: string[]; compare: Compare[] } {
  const found = names.filter((name) => foldName(name) !== DEFAULT_TENANT).map((name) => storedTenant(store, name))
  const exact = [...found.map(({ tenant }) => tenant.name), ...(found.length < names.length ? [DEFAULT_TENANT] : [])]
  return { names: [...new Set(exact)].sort(), compare: found.map(({ compare }) => compare) }
}

/** Creates a tenant with its quotas. Errors: record_exists, records_exhausted, tenant_keys_exist (all conflict). */
export async function createTenant(
  { store, transactions, clock }: ClusterContext,
  { name, ...quotas }: TenantSpec,
  created = timestamp(clock),
): Promise<Answer<"createTenant">> {
  const tenant = withQuotas({ id: foldName(name), name, maxNetworks: null, maxEndpoints: null, created }, quotas)
  const { revision } = await transactions.run([NODES_LOCK], () => {
    if (tenant.id === DEFAULT_TENANT || store.get(recordKey("tenants", tenant.id))) throw recordExists("tenant", name)
    const hasRecords = keys.protectedPrefix(clusterRecord(store).kvPrefix).startsWith(keys.tenantKeysPrefix(name))
    if (hasRecords || hasKeys(store, name)) throw keysExist(name)
    const count = changeCount(store, "tenants", 1)
    if (count.value > TENANTS_MAX) throw recordsExhausted("tenant", `${TENANTS_MAX} tenants`)
    const operations = [...writeRecord("tenants", tenant), count.operation, put(keys.TENANTS_CHANGED_KEY, `+${name}`)]
    return { compare: [...absent("tenants", tenant), count.compare, withoutKeys(name)], operations, result: null }
  })
  return { tenant, revision }
}

/**
 * Creates a tenant again that a restore has lost, unless another node has already done so. Errors: see `createTenant`.
 */
export async function restoreTenant(context: ClusterContext, tenant: TenantRecord): Promise<void> {
  await createTenant(context, tenant, tenant.created).catch(nullIfCode("record_exists"))
}

/**
 * Changes a tenant's quotas. A quota below the tenant's current usage removes nothing. Errors: tenant_not_found;
 * tenant_is_default (conflict).
 */
export async function updateTenant(
  { store, transactions }: ClusterContext,
  { name, ...quotas }: TenantSpec,
): Promise<Answer<"updateTenant">> {
  refuseDefault(name, "has no quotas")
  const { result: tenant, revision } = await transactions.run([NODES_LOCK, tenantLock(name)], () => {
    const { tenant: before, compare } = storedTenant(store, name)
    const result = withQuotas(before, quotas)
    return { compare: [compare], operations: writeRecord("tenants", result, before), result }
  })
  return { tenant, revision }
}

function withQuotas(tenant: TenantRecord, quotas: Quotas): TenantRecord {
  const { maxNetworks = tenant.maxNetworks, maxEndpoints = tenant.maxEndpoints } = quotas
  const { maxServices = tenant.maxServices, maxKvBytes = tenant.maxKvBytes } = quotas
  const newer = { maxServices: maxServices ?? undefined, maxKvBytes: maxKvBytes ?? undefined }
  return { ...tenant, maxNetworks, maxEndpoints, ...newer }
}

/**
 * Returns each tenant's usage of keys and sessions. It reads this server's store without asking the leader, so the
 * result may be a moment behind.
 */
export async function tenantUsage(
  { store }: ClusterContext,
  { names }: Params<"tenantUsage">,
): Promise<Answer<"tenantUsage">> {
  const usage: Answer<"tenantUsage"> = []
  // The tenants are counted one after another, because each count may need a read view of the store.
  for (const name of names) usage.push({ name, ...(await store.usageOf(name)) })
  return usage
}

export function withoutKeys(name: string): Compare {
  return { prefix: keys.kvKey(keys.tenantKeysPrefix(name)), isEmpty: true }
}

export function hasKeys(store: Store, name: string): boolean {
  return store.range(keys.kvKey(keys.tenantKeysPrefix(name)), { limit: 1 }).entries.length > 0
}

function keysExist(name: string): OvlError {
  const prefix = keys.tenantKeysPrefix(name)
  return new OvlError("tenant_keys_exist", `tenant ${name}: keys below ${prefix} exist, and would become its own`, {
    hint: `choose another name, or move them away; see \`ovl kv ls ${prefix}\``,
  })
}
