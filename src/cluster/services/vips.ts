/**
 * Allocates the addresses of services. They come from the end of a subnet, and endpoints' addresses from its beginning.
 */
import { OvlError } from "../../base/errors.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { type AddressPool, addressPools, NEW_CURSOR, poolFor, reserve } from "../../model/addresses/ipam.ts"
import * as keys from "../../model/store/keys.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isRouter } from "../../model/routing/router-routes.ts"
import type { ServiceRecord, ServiceUpdate } from "../../model/services/service.ts"
import type { Operation } from "../../store/store.ts"
import { requestedAddresses } from "../endpoints/endpoints.ts"
import { addressOutsideSubnets, addressTaken, stoppedContainer } from "../endpoints/errors.ts"
import { reservationAt } from "../endpoints/reservations.ts"
import { put, read, recordByIndex } from "../records.ts"
import type { Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"
import { heldBy } from "./holders.ts"
import { type FormerVips, VipCursors } from "./vip-cursors.ts"
import { StockCheck } from "../endpoints/stocks.ts"

/** The limit on removed services whose addresses one network remembers. */
export const FORMER_VIPS_MAX = 256

/**
 * Returns the operations that remember the addresses of removed services, because clients may keep using an address
 * after its service is gone. The removal's comparison of the service count also guards these keys.
 */
export function rememberVips(store: Records, removed: readonly ServiceRecord[]): Operation[] {
  return [...Map.groupBy(removed, (each) => each.networkId)].map(([networkId, services]) => {
    const key = keys.formerVipsKey(networkId)
    const earlier = read<FormerVips>(store, key) ?? []
    const added = services.map(({ name, vips }) => ({ name: foldName(name), vips }))
    const names = new Set(added.map(({ name }) => name))
    const vips = new Set(added.flatMap(({ vips }) => vips))
    const kept = earlier.filter((each) => !names.has(each.name) && !each.vips.some((vip) => vips.has(vip)))
    return put(key, [...kept, ...added].slice(-FORMER_VIPS_MAX))
  })
}

/**
 * Chooses one service address of each family: the requested address, or else the address that the service has or had,
 * or else the highest free address. Errors: address_invalid, address_taken, addresses_exhausted.
 */
export function chooseVips(
  store: Records,
  network: NetworkRecord,
  service: ServiceRecord,
  { vip, vip6 }: ServiceUpdate,
): string[] {
  const pools = addressPools(network)
  const requested = requestedAddresses({ ip: vip ?? null, ip6: vip6 })
  for (const address of requested.filter((each) => !service.vips.includes(each))) {
    const pool = poolFor(pools, address)
    if (!pool) throw addressOutsideSubnets(address, network)
    // `reserve` is called only because it refuses the gateway and the subnet's own addresses; its result is not needed.
    reserve(pool, NEW_CURSOR, address)
    const holder = holderOf(store, network, address)
    if (!holder) new StockCheck(store, network).requireFree(address)
    if (!holder) continue
    const refusal = addressTaken(address, network, holder, "leave --vip out to get a free one")
    throw heldBy(recordByIndex(store, "services", keys.vipKey(network.id, address)), refusal)
  }
  const known = [...requested, ...service.vips]
  const free = (family: Family, own: AddressPool[]) => freeVip(store, network, service.name, family, own)
  return [...Map.groupBy(pools, ({ subnet }) => subnet.family)]
    .sort(([a], [b]) => a - b)
    .map(([family, own]) => known.find((each) => familyOf(each) === family) ?? free(family, own))
}

/**
 * Returns the service's own former address if that is free, or else the highest free address. The address of another
 * removed service is used only if nothing else is free, starting with the service that was removed earliest.
 */
function freeVip(store: Records, network: NetworkRecord, name: string, family: Family, pools: AddressPool[]): string {
  const cursors = indexOf(store, VipCursors)
  const { byName, remembered } = cursors.formerOn(network.id)
  const stocks = new StockCheck(store, network)
  const isFree = (address: string) =>
    familyOf(address) === family &&
    !store.get(keys.vipKey(network.id, address)) &&
    !holderOf(store, network, address) &&
    !stocks.has(address)
  const own = byName.get(foldName(name))?.find(isFree)
  if (own) return own
  for (const { subnet, gateway } of pools) {
    const isWanted = (address: string) => address !== gateway && isFree(address)
    const last = cursors.lastUnused(network.id, subnet, isWanted)
    if (last) return last
  }
  const earliest = remembered.values().find(isFree)
  if (earliest) return earliest
  throw stocks.exhausted(
    new OvlError("addresses_exhausted", `network ${network.name}: no free IPv${family} address for a service`, {
      hint: "remove a service or an endpoint, or create a network with a larger subnet",
    }),
  )
}

function holderOf(store: Records, network: NetworkRecord, address: string): string | undefined {
  const service = recordByIndex(store, "services", keys.vipKey(network.id, address))
  if (service) return `service ${service.name}`
  const endpoint = recordByIndex(store, "endpoints", keys.addressKey(network.id, address))
  if (endpoint) return endpoint.name
  const reservation = reservationAt(store, network.id, address)
  if (reservation) return stoppedContainer(store, reservation)
  return isRouter(network, [address]) ? "the router" : undefined
}
