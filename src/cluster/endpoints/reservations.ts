/**
 * Stores the addresses that are reserved for stopped containers. A reservation is ended only by its own node, unless
 * the node or the network is removed or the address is taken over.
 * A store may hold reservations of a removed node or network, which version 0.2.0 left behind. They have no effect.
 */
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import * as keys from "../../model/store/keys.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import { recordKey, recordsPrefix } from "../../model/resources.ts"
import type { Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { tenantsOfNode } from "../nodes/node-records.ts"
import { isInCluster, servesNetwork, versionedNodeInCluster } from "../nodes/nodes.ts"
import {
  decode,
  deleteRecord,
  entriesWithPrefix,
  put,
  readRecord,
  readVersioned,
  recordByIndex,
  writeRecord,
} from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, networkLock, RESERVATIONS_LOCK } from "../transactions.ts"
import type { Records } from "../draft.ts"
import { sharesUnchanged, StockCheck } from "./stocks.ts"

const LIST_PAGE_MAX = 1_024
/**
 * The limit on a limited node's reservations, far above the number of containers on a host. The limit exists because no
 * tenant quota keeps such a node from filling the store with reservations.
 */
export const LIMITED_NODE_RESERVATIONS_MAX = 16_384

type Request = Params<"reserveAddresses">

/** Adds and removes a node's reservations in one transaction. Errors: node_not_found, not_member. */
export async function reserveAddresses(
  { store, transactions }: ClusterContext,
  request: Request,
): Promise<Answer<"reserveAddresses">> {
  const locks = [RESERVATIONS_LOCK, ...request.add.map(({ networkId }) => networkLock(networkId))]
  const { result: refused, revision } = await transactions.run(locks, () => decideReserving(store, request))
  const stored = request.list ? idsBelow(store, keys.nodeReservationsPrefix(request.nodeId)) : []
  return { refused, stored, revision }
}

/**
 * Decides a change of a node's reservations, and returns the refused ids. A new reservation replaces any reservation of
 * the same node that has its id or one of its addresses.
 */
function decideReserving(store: Store, { nodeId, add, remove }: Request): Decision<string[]> {
  const { unchanged } = versionedNodeInCluster(store, nodeId)
  const wanted = add.map((each): ReservationRecord => ({ ...each, nodeId }))
  const isFull = add.length > 0 && isAtLimit(store, nodeId)
  const isNew = ({ id }: ReservationRecord) => !store.get(recordKey("reservations", id))
  const refused = wanted.filter((each) => !mayReserve(store, each) || (isFull && isNew(each)))
  const added = wanted.filter((each) => !refused.includes(each) && !isStored(store, each))
  const own = [...remove, ...[...added, ...refused].map(({ id }) => id)]
    .flatMap((id) => readRecord(store, "reservations", id) ?? [])
    .filter((each) => each.nodeId === nodeId)
  const removed = new Map(
    [...own, ...added.flatMap((each) => withAddressesOf(store, each))].map((each) => [each.id, each]),
  )
  // The address cursors are rewritten unchanged, so that a concurrent creation of an endpoint or removal of the
  // network, which compares them, fails and is retried.
  const cursors = [...new Set(added.map(({ networkId }) => keys.addressCursorKey(networkId)))].map((key) =>
    readVersioned(store, key),
  )
  return {
    compare: [unchanged, sharesUnchanged(store), ...cursors.map((each) => each.unchanged)],
    operations: [
      ...[...removed.values()].flatMap((each) => deleteRecord("reservations", each)),
      ...added.flatMap((each) => writeRecord("reservations", each)),
      ...cursors.map((each) => put(each.unchanged.key, each.value)),
    ],
    result: refused.map(({ id }) => id),
  }
}

function isAtLimit(store: Store, nodeId: string): boolean {
  if (!tenantsOfNode(store, nodeId)) return false
  return store.keys(keys.nodeReservationsPrefix(nodeId), "", { limit: LIMITED_NODE_RESERVATIONS_MAX - 1 }).more
}

function isStored(store: Store, reservation: ReservationRecord): boolean {
  return Bun.deepEquals(readRecord(store, "reservations", reservation.id), reservation)
}

function mayReserve(store: Store, reservation: ReservationRecord): boolean {
  const { id, networkId, nodeId } = reservation
  if (!servesNetwork(store, nodeId, networkId)) return false
  const reserved = [readRecord(store, "reservations", id) ?? [], withAddressesOf(store, reservation)].flat()
  const others = [...reserved.filter((each) => isInCluster(store, each.nodeId)), ...endpointsAt(store, reservation)]
  const isOfOtherNode = others.some((each) => each.nodeId !== nodeId)
  const wasTaken = reservation.addresses.some(
    (address) => wasTakenFrom(store, nodeId, networkId, address) || store.get(keys.vipKey(networkId, address)),
  )
  const network = readRecord(store, "networks", networkId)
  if (!network || isOfOtherNode || wasTaken) return false
  const stocks = new StockCheck(store, network)
  return reservation.addresses.every((address) => stocks.holdersOf(address).every((node) => node.id === nodeId))
}

function withAddressesOf(store: Store, { networkId, addresses }: ReservationRecord): ReservationRecord[] {
  return addresses.flatMap(
    (each) => recordByIndex(store, "reservations", keys.reservedAddressKey(networkId, each)) ?? [],
  )
}

function endpointsAt(store: Store, { networkId, addresses }: ReservationRecord) {
  return addresses.flatMap((each) => recordByIndex(store, "endpoints", keys.addressKey(networkId, each)) ?? [])
}

/**
 * Returns the reservation of this address, if the node that made it is still in the cluster and supports reservations.
 */
export function reservationAt(store: Records, networkId: string, address: string): ReservationRecord | undefined {
  const found = recordByIndex(store, "reservations", keys.reservedAddressKey(networkId, address))
  return found && isInCluster(store, found.nodeId) ? found : undefined
}

/**
 * Whether the address was taken from the node, and the node has not acknowledged that yet. Until then, a late report of
 * the node must not get the address back.
 */
export function wasTakenFrom(store: Store, nodeId: string, networkId: string, address: string): boolean {
  return store.get(keys.takenAddressKey(nodeId, networkId, address)) !== undefined
}

/** Returns a network's reservations whose nodes are still in the cluster and support reservations. */
export function reservationsOn(store: Records, networkId: string): ReservationRecord[] {
  return idsBelow(store, keys.networkReservationsPrefix(networkId))
    .flatMap((id) => readRecord(store, "reservations", id) ?? [])
    .filter(({ nodeId }) => isInCluster(store, nodeId))
}

/** Returns one page of the reservations whose addresses no endpoint is using. */
export async function listReservations(
  { store }: ClusterContext,
  { networkId, after }: Params<"listReservations">,
): Promise<Answer<"listReservations">> {
  await store.barrier()
  const prefix = networkId === null ? recordsPrefix("reservations") : keys.networkReservationsPrefix(networkId)
  const page = store.range(prefix, { after: after === null ? undefined : prefix + after, limit: LIST_PAGE_MAX })
  const ids = page.entries.map(({ key }) => keys.idOf(key, prefix))
  const reservations = ids
    .flatMap((id) => readRecord(store, "reservations", id) ?? [])
    .filter(
      (each) => mayReserve(store, each) && isInCluster(store, each.nodeId) && endpointsAt(store, each).length === 0,
    )
  return { reservations, next: page.more ? (ids.at(-1) ?? null) : null }
}

/** Removes all reservations under an index prefix. Call it with the prefix of a node or a network that is removed. */
export async function removeReservations({ store, transactions }: ClusterContext, prefix: string): Promise<void> {
  const page = () => store.range(prefix, { limit: ENDPOINTS_PER_CALL_MAX }).entries
  while (page().length > 0)
    await transactions.change([RESERVATIONS_LOCK], () => {
      const found = page().map((entry) => readRecord(store, "reservations", decode<string>(entry))!)
      const compare = found.map(({ id }) => ({ key: recordKey("reservations", id), exists: true }))
      return { compare, operations: found.flatMap((each) => deleteRecord("reservations", each)), result: null }
    })
}

function idsBelow(store: Records, prefix: string): string[] {
  return Array.from(entriesWithPrefix(store, prefix), (entry) => decode<string>(entry))
}
