/**
 * Takes endpoints and reservations away from failed nodes, and records each takeover until the node acknowledges it.
 */
import { OvlError } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { macOfAddress } from "../../model/addresses/mac.ts"
import { bareAddressesOf, type EndpointRecord, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { isGuest } from "../../model/endpoints/endpoint-kind.ts"
import { fairShare, isWithinShare } from "../../model/tenants/fair-share.ts"
import * as keys from "../../model/store/keys.ts"
import { notFound } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import { recordKey } from "../../model/resources.ts"
import { isRouter } from "../../model/routing/router-routes.ts"
import { TAKEOVERS_MAX, type TakeoverRecord } from "../../model/endpoints/takeover.ts"
import type { Store } from "../../store/store.ts"
import { removalHint } from "../../model/endpoints/removal-hint.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { tenantsOfNode } from "../nodes/node-records.ts"
import { hasFailed, versionedNodeInCluster, nodeName } from "../nodes/nodes.ts"
import { changeCount } from "../record-limits.ts"
import { allRecords, deleteRecord, read, readRecord, recordByIndex, unchangedRecord, writeRecord } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { networkLock, NODES_LOCK, RESERVATIONS_LOCK } from "../transactions.ts"
import type { EndpointRequest } from "./creation.ts"
import { type Changes, endpointRecord, removal, type WorkloadName } from "./removal.ts"
import { reservationAt } from "./reservations.ts"

/** The endpoints, and the reservations of stopped containers, that a failed node loses to the node `by`. */
export interface Taken {
  endpoints: EndpointRecord[]
  reservations: ReservationRecord[]
  by: string
}

/**
 * Finds the endpoints and reservations of failed nodes that the requests claim by both name and address. A name belongs
 * to one node, so a claimed workload loses its endpoints on all networks. Returns null if nothing is claimed.
 */
export function takenByRequests(store: Store, requests: readonly EndpointRequest[]): Taken | null {
  const endpoints = new Map<string, EndpointRecord>()
  const reservations = new Map<string, ReservationRecord>()
  for (const { spec, addresses } of requests) {
    const { takeOver: name, networkId } = spec
    if (name === undefined) continue
    const isAbsent = ({ nodeId }: { nodeId: string }) => nodeId !== spec.nodeId && hasFailed(store, nodeId)
    for (const address of addresses) {
      const endpoint = recordByIndex(store, "endpoints", keys.addressKey(networkId, address))
      const stopped = endpoint ? undefined : reservationAt(store, networkId, address)
      if (stopped && isAbsent(stopped) && foldName(stopped.container) === foldName(name))
        reservations.set(stopped.id, stopped)
      if (!endpoint || !isAbsent(endpoint) || !isOfWorkload(endpoint, name)) continue
      for (const id of read<WorkloadName>(store, keys.workloadKey(tenantOf(endpoint), name))!.endpointIds)
        endpoints.set(id, endpointRecord(store, id))
    }
  }
  if (endpoints.size + reservations.size === 0) return null
  return { endpoints: [...endpoints.values()], reservations: [...reservations.values()], by: requests[0]!.spec.nodeId }
}

/**
 * Fills the addresses that a request leaves open with those of the endpoint that it takes over. A guest also inherits
 * the MAC.
 */
export function withPredecessor(store: Store, taken: Taken | null, request: EndpointRequest): EndpointRequest {
  const { takeOver: name = request.spec.workload, networkId } = request.spec
  const former = taken?.endpoints.find((each) => each.networkId === networkId && isOfWorkload(each, name))
  if (!former) return request
  // A router's address is given out only on explicit request, because the node has already chosen the endpoint's
  // routes.
  const isOpen = (address: string) =>
    !request.addresses.some((each) => familyOf(each) === familyOf(address)) &&
    !isRouter(readRecord(store, "networks", networkId)!, [address])
  const mac = request.mac ?? (isGuest(request.spec) && keys.hasMacKey(former) ? former.mac : null)
  return { ...request, addresses: [...request.addresses, ...bareAddressesOf(former).filter(isOpen)], mac }
}

/** Returns the locks that a takeover needs. NODES_LOCK orders the takeover against the failed node's removal. */
export function takeoverLocks({ endpoints }: Pick<Taken, "endpoints">): string[] {
  return [NODES_LOCK, RESERVATIONS_LOCK, ...endpoints.map(({ networkId }) => networkLock(networkId))]
}

/**
 * Returns the changes that remove the taken endpoints and reservations, and that record the takeover. The commit fails
 * if the failed node has returned meanwhile. Errors: node_not_failed, takeovers_exhausted (all conflict).
 */
export function takeover(store: Store, taken: Taken, created: string): Changes {
  const records = takeoverRecords(store, taken, created)
  const alive = records.find(({ nodeId }) => !hasFailed(store, nodeId))
  if (alive)
    throw nodeNotFailed(
      alive,
      taken.endpoints.find(({ id }) => id === alive.id),
    )
  if (!hasRoomFor(store, records)) throw takeoversExhausted(store)
  const { compare, operations } = removal(store, taken.endpoints)
  for (const id of new Set(records.map(({ nodeId }) => nodeId)))
    compare.push({ key: keys.aliveKey(id), exists: false }, versionedNodeInCluster(store, id).unchanged)
  // The reservations are looked up by address, because a running container has a reservation too.
  const reserved = records.flatMap(({ networkId, addresses }) =>
    addresses.flatMap((each) => reservationAt(store, networkId, each) ?? []),
  )
  for (const reservation of new Map(reserved.map((each) => [each.id, each])).values()) {
    compare.push(unchangedRecord(store, "reservations", reservation.id))
    operations.push(...deleteRecord("reservations", reservation))
  }
  return { compare, operations: [...operations, ...records.flatMap((each) => writeRecord("takeovers", each))] }
}

export function takeoverRecords(
  store: Store,
  { endpoints, reservations, by }: Taken,
  created: string,
): TakeoverRecord[] {
  const lost = [
    ...endpoints.map((each) => ({ ...each, addresses: bareAddressesOf(each) })),
    ...reservations.map((each) => ({ ...each, workload: each.container, mac: macOfAddress(each.addresses[0]!) })),
  ]
  return lost.map(({ id, networkId, nodeId, workload, addresses, mac }) => ({
    id,
    networkId,
    nodeId,
    workload,
    addresses,
    mac,
    created,
    network: readRecord(store, "networks", networkId)?.name ?? networkId,
    node: nodeName(store, nodeId),
    by: nodeName(store, by),
  }))
}

/** Whether the limit on takeovers, and the share of their tenant, allow these further records. */
export function hasRoomFor(store: Store, added: TakeoverRecord[]): boolean {
  const present = [...allRecords(store, "takeovers")]
  const tenantOfLost = ({ networkId }: TakeoverRecord) => readRecord(store, "networks", networkId)?.tenant
  const tenant = tenantOfLost(added[0]!) ?? ""
  // A takeover record outlasts its network. It then counts for the tenants of its node, if the node is limited.
  const isOwn = (each: TakeoverRecord) =>
    (tenantOfLost(each) ?? tenantsOfNode(store, each.nodeId)?.find((served) => served === tenant)) === tenant
  const own = () => present.filter(isOwn).length + added.length
  const share = fairShare(TAKEOVERS_MAX, changeCount(store, "tenants", 0).value)
  return isWithinShare({ total: present.length + added.length, limit: TAKEOVERS_MAX, own, share })
}

function takeoversExhausted(store: Store): OvlError {
  const present = [...allRecords(store, "takeovers")]
  return new OvlError("takeovers_exhausted", `cannot take over: failed nodes have lost ${present.length} endpoints`, {
    hint: `start those nodes again, or remove them with their other endpoints: \`ovl node rm ${present[0]!.node}\``,
  })
}

/** `endpoint` is undefined for the reservation of a stopped container. */
function nodeNotFailed({ workload, node }: TakeoverRecord, endpoint: EndpointRecord | undefined): OvlError {
  return new OvlError("node_not_failed", `cannot remove endpoint ${workload}: its node ${node} has not failed`, {
    hint: endpoint ? removalHint(endpoint, node) : `on ${node}, remove the stopped container`,
  })
}

/**
 * Takes endpoints away from a failed node for `ovl endpoint rm`. Errors: endpoint_not_found, and the errors of
 * `takeover`.
 */
export function freeEndpoints({ store, transactions, clock }: ClusterContext, { ids, by }: Params<"freeEndpoints">) {
  const unique = [...new Set(ids)]
  const endpoints = () => unique.flatMap((id) => readRecord(store, "endpoints", id) ?? [])
  return transactions.change(takeoverLocks({ endpoints: endpoints() }), () => {
    const missing = unique.find((id) => !store.get(recordKey("endpoints", id)))
    if (missing) throw notFound("endpoint", missing)
    return { ...takeover(store, { endpoints: endpoints(), reservations: [], by }, timestamp(clock)), result: null }
  })
}

/**
 * Deletes the takeover records that a node has acknowledged. Ids that are missing or belong to other nodes are ignored.
 */
export function acknowledgeTakeovers(
  { store, transactions }: ClusterContext,
  { nodeId, ids }: Params<"acknowledgeTakeovers">,
) {
  return transactions.change([NODES_LOCK], () => {
    const own = ids.flatMap((id) => readRecord(store, "takeovers", id) ?? []).filter((each) => each.nodeId === nodeId)
    const compare = own.map(({ id }) => ({ key: recordKey("takeovers", id), exists: true }))
    return { compare, operations: own.flatMap((each) => deleteRecord("takeovers", each)), result: null }
  })
}

/**
 * Deletes a node's takeover records. Call it when the node has left the cluster or no longer serves the networks: the
 * other nodes then drop its frames anyway.
 */
export async function removeTakeovers(
  context: ClusterContext,
  nodeId: string,
  isMeant: (takeover: TakeoverRecord) => boolean = () => true,
): Promise<void> {
  const own = [...allRecords(context.store, "takeovers")].filter((each) => each.nodeId === nodeId)
  const ids = own.filter(isMeant).map(({ id }) => id)
  for (let start = 0; start < ids.length; start += ENDPOINTS_PER_CALL_MAX)
    await acknowledgeTakeovers(context, { nodeId, ids: ids.slice(start, start + ENDPOINTS_PER_CALL_MAX) })
}
