/** Removes a tenant, and with `force` everything that the tenant owns. */
import { asOvlError, nullIfCode } from "../../base/errors.ts"
import * as keys from "../../model/store/keys.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { checkOwnsNothing, isTokenOf, refuseDefault } from "../../model/tenants/tenant-removal.ts"
import type { Operation, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { removeReservations } from "../endpoints/reservations.ts"
import { removeNetwork } from "../networks/removal.ts"
import { withdrawTenant } from "../nodes/node-access.ts"
import { nodesInCluster } from "../nodes/node-records.ts"
import { changeCount } from "../record-limits.ts"
import { allRecords, decode, deleteRecord, put, recordsByIndex, remove, unchangedKey } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NETWORKS_LOCK, NO_CHANGE, NODES_LOCK, TOKENS_LOCK } from "../transactions.ts"
import { hasKeys, storedTenant, withoutKeys } from "./tenants.ts"

/** The limits on the tokens that one transaction revokes, and on the sessions that are ended concurrently. */
const TOKENS_PER_REMOVAL_MAX = 1_024
const SESSIONS_AT_ONCE_MAX = 256
/**
 * How often a forced removal is attempted. It may need to repeat, because a request that was admitted before the tokens
 * were revoked may still create a network.
 */
const FORCE_ROUNDS_MAX = 8

/**
 * Removes a tenant, revokes its tokens and ends its sessions. The tenant's record is deleted in the last transaction,
 * so that an interrupted call can be repeated. Errors: tenant_not_found; tenant_is_default, tenant_in_use (conflict).
 */
export async function removeTenant(
  context: ClusterContext,
  { name: reference, force = false }: Params<"removeTenant">,
): Promise<Answer<"removeTenant">> {
  refuseDefault(reference, "cannot be removed")
  for (let round = 1; ; round++) {
    if (force) await removeOwned(context, reference)
    try {
      return await removeRecord(context, reference, force)
    } catch (error) {
      if (!force || round === FORCE_ROUNDS_MAX || asOvlError(error).code !== "tenant_in_use") throw error
    }
  }
}

/**
 * Removes a tenant's tokens, node access, networks and sessions. Access ends first, so that the tenant cannot create
 * again what the later commits remove.
 */
async function removeOwned(context: ClusterContext, reference: string): Promise<void> {
  const { store, transactions } = context
  await store.barrier()
  const { name } = storedTenant(store, reference).tenant
  while (someRevocations(store, name).operations.length > 0)
    await transactions.change([TOKENS_LOCK], () => ({
      ...NO_CHANGE,
      operations: someRevocations(store, name).operations,
    }))
  for (const { id } of limitedNodesOf(store, name)) await withdrawTenant(context, id, name)
  for (let id = someNetworkId(store, name); id !== undefined; id = someNetworkId(store, name)) {
    // The reservations are removed first. `removeNetwork` would remove them after the network, and a call that is
    // repeated after an interruption would then not find them.
    await removeReservations(context, keys.networkReservationsPrefix(id))
    await removeNetwork(context, { id, force: true }).catch(nullIfCode("network_not_found"))
  }
  await endSessions(store, name)
}

async function removeRecord({ store, transactions }: ClusterContext, name: string, force: boolean) {
  for (;;) {
    const locks = [NETWORKS_LOCK, NODES_LOCK, TOKENS_LOCK]
    const { result: isRemoved, revision } = await transactions.run(locks, () => decideRemoval(store, name, force))
    if (!isRemoved) continue
    await endSessions(store, name)
    return { revision }
  }
}

/**
 * Decides the deletion of a tenant's record; the result is false if the commit only revokes some of its tokens. If
 * `force` is set, the tenant's KV keys are deleted in the same commit, because afterwards they would belong to
 * `default`.
 */
function decideRemoval(store: Store, reference: string, force: boolean): Decision<boolean> {
  const { tenant, compare } = storedTenant(store, reference)
  const { name } = tenant
  const prefix = keys.tenantKeysPrefix(name)
  const [network] = recordsByIndex(store, "networks", keys.networkNamesPrefix(name))
  checkOwnsNothing(name, {
    network: network?.name,
    keys: !force && hasKeys(store, name) ? prefix : undefined,
    node: limitedNodesOf(store, name)[0]?.name,
  })
  const revoked = someRevocations(store, name)
  if (revoked.more) return { compare: [], operations: revoked.operations, result: false }
  const count = changeCount(store, "tenants", -1)
  const unchanged = unchangedKey(store, keys.NETWORKS_CURSOR_KEY)
  return {
    compare: [compare, count.compare, unchanged, ...(force ? [] : [withoutKeys(name)])],
    operations: [
      ...revoked.operations,
      ...(force ? [{ op: "deletePrefix", prefix: keys.kvKey(prefix) } as const] : []),
      ...deleteRecord("tenants", tenant),
      remove(keys.lastEndpointKey(name)),
      { op: "deletePrefix", prefix: keys.formerSettingsPrefix(name) },
      { op: "deletePrefix", prefix: keys.formerSourcesPrefix(name) },
      put(keys.TENANTS_CHANGED_KEY, `-${name}`),
      count.operation,
    ],
    result: true,
  }
}

function someRevocations(store: Store, name: string): { operations: Operation[]; more: boolean } {
  const tokens = [...allRecords(store, "tokens")].filter((token) => isTokenOf(token, name))
  const operations = tokens.slice(0, TOKENS_PER_REMOVAL_MAX).flatMap((token) => deleteRecord("tokens", token))
  return { operations, more: tokens.length > TOKENS_PER_REMOVAL_MAX }
}

function limitedNodesOf(store: Store, name: string): NodeRecord[] {
  return nodesInCluster(store).filter(({ tenants }) => tenants?.includes(name))
}

function someNetworkId(store: Store, name: string): string | undefined {
  const [entry] = store.range(keys.networkNamesPrefix(name), { limit: 1 }).entries
  return entry && decode<string>(entry)
}

async function endSessions(store: Store, name: string): Promise<void> {
  const sessions = store.sessionsOfTenant(name)
  while (sessions.length > 0)
    await Promise.all(sessions.splice(-SESSIONS_AT_ONCE_MAX).map(({ id }) => store.destroySession(id)))
}
