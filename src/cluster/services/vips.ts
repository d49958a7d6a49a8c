/** The addresses of services. They come from the end of a subnet, and those of endpoints from its beginning. */
import { OvlError } from "../../base/errors.ts"
import { type Family, familyOf, firstHostIp, formatIp, lastHostIp } from "../../model/addresses/ip.ts"
import { type AddressPool, addressPools, NEW_CURSOR, poolFor, reserve } from "../../model/addresses/ipam.ts"
import * as keys from "../../model/keys.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isRouter } from "../../model/routes.ts"
import type { ServiceRecord, ServiceUpdate } from "../../model/services/service.ts"
import { requestedAddresses } from "../endpoints/endpoints.ts"
import { addressOutsideSubnets, addressTaken, stoppedContainer } from "../endpoints/errors.ts"
import { reservationAt } from "../endpoints/reservations.ts"
import { recordByIndex } from "../records.ts"
import type { Records } from "../draft.ts"

/**
 * One address of each family: the requested one, else the one that the service has, else the last free one.
 * Errors: address_invalid, address_taken, addresses_exhausted.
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
    // Only for its refusal of the gateway and of the subnet's own addresses.
    reserve(pool, NEW_CURSOR, address)
    const holder = holderOf(store, network, address)
    if (holder) throw addressTaken(address, network, holder, "leave --vip out to get a free one")
  }
  const known = [...requested, ...service.vips]
  return [...Map.groupBy(pools, ({ subnet }) => subnet.family)]
    .sort(([a], [b]) => a - b)
    .map(([family, own]) => known.find((each) => familyOf(each) === family) ?? lastFree(store, network, family, own))
}

function lastFree(store: Records, network: NetworkRecord, family: Family, pools: readonly AddressPool[]): string {
  for (const { subnet, gateway } of pools)
    for (let value = lastHostIp(subnet); value >= firstHostIp(subnet); value--) {
      const address = formatIp({ family, value })
      if (address === gateway || store.get(keys.vipKey(network.id, address))) continue
      if (!holderOf(store, network, address)) return address
    }
  throw new OvlError("addresses_exhausted", `network ${network.name}: no free IPv${family} address for a service`, {
    hint: "remove a service or an endpoint, or create a network with a larger subnet",
  })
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
