/** Creates, changes and removes tenants. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { requireFeature } from "../../model/features.ts"
import * as keys from "../../model/keys.ts"
import { notFound } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { recordKey } from "../../model/resources.ts"
import { DEFAULT_TENANT, type TenantRecord, type TenantSpec, TENANTS_MAX } from "../../model/tenant.ts"
import type { Compare, Store } from "../../store/store.ts"
import { type ClusterContext, clusterRecord, timestamp } from "../context.ts"
import type { Records } from "../draft.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { changeCount, recordExists, recordsExhausted } from "../record-limits.ts"
import {
  absent,
  allRecords,
  deleteRecord,
  put,
  readVersioned,
  remove,
  recordsByIndex,
  versionedRecord,
  writeRecord,
} from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NETWORKS_LOCK, NODES_LOCK, tenantLock, TOKENS_LOCK } from "../transactions.ts"

/** Tokens that one transaction of a removal revokes. */
const TOKENS_PER_REMOVAL_MAX = 1_024

/** A tenant other than `default`, and the comparison that it is unchanged. Errors: tenant_not_found. */
export function storedTenant(store: Records, name: string): { tenant: TenantRecord; compare: Compare } {
  const id = foldName(name)
  const { value: tenant, modRevision } = versionedRecord(store, "tenants", id)
  if (!tenant) throw notFound("tenant", name)
  return { tenant, compare: { key: recordKey("tenants", id), modRevision } }
}

/** The names as the records have them, each once, for a token or a node. Errors: tenant_not_found. */
export function storedTenants(store: Records, names: readonly string[]): { names: string[]; compare: Compare[] } {
  const found = names.filter((name) => foldName(name) !== DEFAULT_TENANT).map((name) => storedTenant(store, name))
  const exact = [...found.map(({ tenant }) => tenant.name), ...(found.length < names.length ? [DEFAULT_TENANT] : [])]
  return { names: [...new Set(exact)].sort(), compare: found.map(({ compare }) => compare) }
}

/** Errors: nodes_too_old, record_exists, records_exhausted, tenant_keys_exist (all conflict). */
export async function createTenant(
  { store, transactions, clock }: ClusterContext,
  { name, maxNetworks = null, maxEndpoints = null }: TenantSpec,
  created = timestamp(clock),
): Promise<Answer<"createTenant">> {
  const tenant = { id: foldName(name), name, maxNetworks, maxEndpoints, created }
  // Under this lock no older node joins between the check and the commit.
  const { revision } = await transactions.run([NODES_LOCK], () => {
    requireFeature({ nodes: nodeRecords(store) }, "tenants", "tenant create")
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

/** Creates a tenant again that a restore has lost, unless another node was faster. Errors: those of `createTenant`. */
export async function restoreTenant(context: ClusterContext, tenant: TenantRecord): Promise<void> {
  await createTenant(context, tenant, tenant.created).catch((error) => {
    if (asOvlError(error).code !== "record_exists") throw error
  })
}

/** A quota below what the tenant has removes nothing. Errors: tenant_not_found, tenant_is_default (conflict). */
export async function updateTenant(
  { store, transactions }: ClusterContext,
  { name, ...quotas }: TenantSpec,
): Promise<Answer<"updateTenant">> {
  refuseDefault(name, "has no quotas")
  const { result: tenant, revision } = await transactions.run([tenantLock(name)], () => {
    const { tenant: before, compare } = storedTenant(store, name)
    const { maxNetworks = before.maxNetworks, maxEndpoints = before.maxEndpoints } = quotas
    const result = { ...before, maxNetworks, maxEndpoints }
    return { compare: [compare], operations: writeRecord("tenants", result, before), result }
  })
  return { tenant, revision }
}

/** Revokes its tokens and ends its sessions. Errors: tenant_not_found, tenant_is_default, tenant_in_use (conflict). */
export async function removeTenant(
  { store, transactions }: ClusterContext,
  { name }: Params<"removeTenant">,
): Promise<{ revision: number }> {
  refuseDefault(name, "cannot be removed")
  for (;;) {
    const locks = [NETWORKS_LOCK, NODES_LOCK, TOKENS_LOCK]
    const { result: isRemoved, revision } = await transactions.run(locks, () => decideRemoval(store, name))
    if (!isRemoved) continue
    for (const { id } of store.sessionsOfTenant(name)) await store.destroySession(id)
    return { revision }
  }
}

function decideRemoval(store: Store, reference: string): Decision<boolean> {
  const { tenant, compare } = storedTenant(store, reference)
  const { name } = tenant
  checkOwnsNothing(store, name)
  const tokens = [...allRecords(store, "tokens")].filter((each) => each.tenant === name || each.tenants?.includes(name))
  const revoked = tokens.slice(0, TOKENS_PER_REMOVAL_MAX).flatMap((token) => deleteRecord("tokens", token))
  if (tokens.length > TOKENS_PER_REMOVAL_MAX) return { compare: [], operations: revoked, result: false }
  const count = changeCount(store, "tenants", -1)
  const { modRevision } = readVersioned(store, keys.NETWORKS_CURSOR_KEY)
  return {
    compare: [compare, count.compare, withoutKeys(name), { key: keys.NETWORKS_CURSOR_KEY, modRevision }],
    operations: [
      ...revoked,
      ...deleteRecord("tenants", tenant),
      remove(keys.lastEndpointKey(name)),
      put(keys.TENANTS_CHANGED_KEY, `-${name}`),
      count.operation,
    ],
    result: true,
  }
}

function checkOwnsNothing(store: Store, name: string): void {
  const inUse = (why: string, hint: string) => new OvlError("tenant_in_use", `tenant ${name}: ${why}`, { hint })
  const [network] = recordsByIndex(store, "networks", keys.networkNamesPrefix(name))
  if (network) throw inUse(`owns the network ${network.name}`, `remove its networks: ovl network ls --tenant ${name}`)
  const prefix = keys.tenantKeysPrefix(name)
  if (hasKeys(store, name)) throw inUse(`owns keys below ${prefix}`, `delete them: ovl kv del --recurse ${prefix}`)
  const nodes = nodeRecords(store).values()
  const node = nodes.find(({ state, tenants }) => state === "member" && tenants?.includes(name))
  if (node)
    throw inUse(
      `the node ${node.name} is limited to it`,
      "change the access of that node, or remove it; see ovl node ls",
    )
}

function withoutKeys(name: string): Compare {
  return { prefix: keys.kvKey(keys.tenantKeysPrefix(name)), isEmpty: true }
}

function hasKeys(store: Store, name: string): boolean {
  return store.range(keys.kvKey(keys.tenantKeysPrefix(name)), { limit: 1 }).entries.length > 0
}

function keysExist(name: string): OvlError {
  const prefix = keys.tenantKeysPrefix(name)
  return new OvlError("tenant_keys_exist", `tenant ${name}: keys below ${prefix} exist, and would become its own`, {
    hint: `choose another name, or move them away; see \`ovl kv ls ${prefix}\``,
  })
}

function refuseDefault(name: string, why: string): void {
  if (foldName(name) !== DEFAULT_TENANT) return
  const hint = "it has everything that belongs to no other tenant; see ovl tenant ls"
  throw new OvlError("tenant_is_default", `tenant ${name}: ${why}`, { hint })
}
