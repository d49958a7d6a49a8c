/**
 * Renames an endpoint after its workload. Needed for Docker, which requests an address before it identifies the
 * container.
 */
import { type AliasFields, aliasesOf } from "../../model/endpoints/aliases.ts"
import {
  type EndpointOwner,
  type EndpointRecord,
  isOfWorkload,
  type LabelsAndHealth,
  withLabelsAndHealth,
} from "../../model/endpoints/endpoint.ts"
import { checkName } from "../../model/name-rule.ts"
import { endpointName, foldName } from "../../model/names.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import * as keys from "../../model/store/keys.ts"
import { type Decision, endpointLock, networkLock, NO_CHANGE } from "../transactions.ts"
import { existingRecord, put, readRecord, readVersioned, remove, unchangedRecord, writeRecord } from "../records.ts"
import { checkRouterChange } from "../routing/router-claims.ts"
import { nameTaken } from "./errors.ts"
import { endpointRecord, type WorkloadName } from "./removal.ts"

/** The new names of an endpoint. The aliases, labels and health replace the previous values. */
export interface EndpointNames extends AliasFields, LabelsAndHealth {
  id: string
  workload: string
  /** The endpoint's new owner. If it is omitted, the owner stays the same. */
  owner?: EndpointOwner
}

/** Returns the record with these names, or the same object if nothing changes. `name` is the endpoint's own name. */
export function withNames(endpoint: EndpointRecord, names: EndpointNames, name = endpoint.name): EndpointRecord {
  const { workload, aliases, moreAliases, owner } = names
  const labelled = withLabelsAndHealth(endpoint, names)
  const { aliases: _aliases, moreAliases: _moreAliases, ...unnamed } = labelled
  const isSameName = endpoint.workload === workload && endpoint.name === name
  const isSameOwner = owner === undefined || owner.id === endpoint.owner?.id
  const hasAliases = aliasesOf(endpoint).join() === aliasesOf(names).join()
  if (isSameName && isSameOwner && hasAliases) return labelled
  return {
    ...unnamed,
    workload,
    name,
    ...(aliases.length > 0 ? { aliases } : {}),
    ...(moreAliases ? { moreAliases } : {}),
    ...(owner ? { owner } : {}),
  }
}

/**
 * Renames an endpoint after its workload, and sets its aliases. Errors: endpoint_not_found, name_invalid, name_taken
 * (conflict).
 */
export async function renameEndpoint(context: ClusterContext, names: EndpointNames): Promise<{ revision: number }> {
  checkName(names.workload, "workload")
  for (const alias of names.aliases) checkName(alias, "alias")
  const endpoint = readRecord(context.store, "endpoints", names.id)
  const locks = [endpointLock(names.id), ...(endpoint ? [networkLock(endpoint.networkId)] : [])]
  return context.transactions.change(locks, () => decideRename(context.store, names))
}

function decideRename(store: Store, names: EndpointNames): Decision<null> {
  const { id, workload } = names
  const endpoint = existingRecord(store, "endpoints", id)
  const reservation = reservationOf(store, tenantOf(endpoint), workload)
  const others = reservation.record.endpointIds.filter((each) => each !== id).map((each) => endpointRecord(store, each))
  const foreign = others.find(({ nodeId, origin }) => nodeId !== endpoint.nodeId || origin !== endpoint.origin)
  if (foreign) throw nameTaken(workload, store, foreign.nodeId)
  const network = readRecord(store, "networks", endpoint.networkId)
  const isFirst = !others.some(({ name }) => foldName(name) === foldName(workload))
  const name = endpointName(workload, network?.name ?? "", isFirst)
  if (others.some((other) => foldName(other.name) === foldName(name))) throw nameTaken(name, store, endpoint.nodeId)
  const renamed = withNames(endpoint, names, name)
  if (renamed === endpoint) return NO_CHANGE
  checkRouterChange(store, endpoint, renamed)
  const decision: Decision<null> = {
    compare: [unchangedRecord(store, "endpoints", id), reservation.unchanged],
    operations: writeRecord("endpoints", renamed, endpoint),
    result: null,
  }
  if (isOfWorkload(endpoint, workload)) return decision
  const endpointIds = [...others.map((other) => other.id), id]
  decision.operations.push(put(reservation.key, { nodeId: endpoint.nodeId, endpointIds }))
  const { key, record, unchanged: sameName } = reservationOf(store, tenantOf(endpoint), endpoint.workload)
  const left = record.endpointIds.filter((each) => each !== id)
  decision.compare.push(sameName)
  decision.operations.push(left.length === 0 ? remove(key) : put(key, { ...record, endpointIds: left }))
  return decision
}

function reservationOf(store: Store, tenant: string, workload: string) {
  const key = keys.workloadKey(tenant, workload)
  const { value, unchanged } = readVersioned<WorkloadName>(store, key)
  return { key, record: value ?? { nodeId: "", endpointIds: [] }, unchanged }
}
