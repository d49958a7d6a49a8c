/**
 * The addresses and MAC that each removed guest had. A guest that is attached by the same name, on any node, gets those
 * that are still free: nothing is reserved. Servers of 0.2.0 ignore the list, and leave it behind with its network.
 */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { isGuest } from "../../model/endpoint-kind.ts"
import * as keys from "../../model/keys.ts"
import { foldName } from "../../model/names.ts"
import { isRouter } from "../../model/routes.ts"
import type { Operation } from "../../store/store.ts"
import type { EndpointSpec } from "../cluster.ts"
import { put, read, readRecord } from "../records.ts"
import { reservationAt } from "./reservations.ts"
import type { Records } from "../draft.ts"

/** Of one network; the oldest are forgotten. As many as the released addresses that are reused last. */
const FORMER_GUESTS_MAX = 256

/** Stored: field names are fixed. */
interface FormerGuest {
  name: string
  addresses: string[]
  /** Null if it follows from the IPv4 address. */
  mac: string | null
}

/** For removed endpoints of one network. The caller compares the network's address cursor, which orders the writes. */
export function rememberGuests(store: Records, networkId: string, removed: readonly EndpointRecord[]): Operation[] {
  const guests = removed.filter(isGuest).map(
    (each): FormerGuest => ({
      name: foldName(each.workload),
      addresses: addressesOf(each).map(bareIp),
      mac: keys.hasMacKey(each) ? each.mac : null,
    }),
  )
  if (guests.length === 0) return []
  const older = formerGuests(store, networkId).filter(({ name }) => !guests.some((each) => each.name === name))
  return [put(keys.formerGuestsKey(networkId), [...older, ...guests].slice(-FORMER_GUESTS_MAX))]
}

/** The request with the former values of what it leaves open. */
export function withFormerGuest<Request extends { spec: EndpointSpec; addresses: string[]; mac: string | null }>(
  store: Records,
  request: Request,
): Request {
  const { networkId, workload } = request.spec
  const network = isGuest(request.spec) && readRecord(store, "networks", networkId)
  const former = network && formerGuests(store, networkId).find(({ name }) => name === foldName(workload))
  if (!former) return request
  // A router's address is only given on request: the node has already chosen the endpoint's routes.
  const isFree = (address: string) =>
    !store.get(keys.addressKey(networkId, address)) &&
    !store.get(keys.vipKey(networkId, address)) &&
    !reservationAt(store, networkId, address) &&
    !isRouter(network, [address])
  const isOpen = (address: string) => !request.addresses.some((each) => familyOf(each) === familyOf(address))
  return {
    ...request,
    addresses: [...request.addresses, ...former.addresses.filter((each) => isOpen(each) && isFree(each))],
    mac: request.mac ?? (former.mac && !store.get(keys.macKey(networkId, former.mac)) ? former.mac : null),
  }
}

function formerGuests(store: Records, networkId: string): FormerGuest[] {
  return read<FormerGuest[]>(store, keys.formerGuestsKey(networkId)) ?? []
}
