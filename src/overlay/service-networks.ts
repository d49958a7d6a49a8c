/** What a network's links need because it has services. `desired-services.ts` has the objects of the services themselves. */
import { macOfAddress } from "../model/addresses/mac.ts"
import type { Catalog } from "../model/catalog.ts"
import { recordsFlows } from "../model/network.ts"
import type { ServiceRecord } from "../model/services/service.ts"

export function hasServices(catalog: Catalog, networkId: string): boolean {
  const [first] = catalog.servicesOf(networkId)
  return first !== undefined
}

/**
 * The one place that decides whether a network's frames pass the IP hooks and connection tracking, by br_netfilter. That
 * makes every packet of the network slower.
 */
export function needsBridgeFilter(catalog: Catalog, networkId: string): boolean {
  const network = catalog.networks.get(networkId)
  return (network !== undefined && recordsFlows(network)) || hasServices(catalog, networkId)
}

/** Every comparison of a network needs those of all its services. */
const macs = new WeakMap<ServiceRecord, string>()

/** That of an endpoint with these addresses, so that the neighbour entries of clients stay right when one gets them. */
export function serviceMac(service: ServiceRecord): string {
  return macs.getOrInsertComputed(service, ({ vips }) => macOfAddress(vips[0]!))
}

/** The MAC of each service address. */
export function serviceNeighbours(catalog: Catalog, networkId: string): Map<string, string> {
  const rows = new Map<string, string>()
  for (const service of catalog.servicesOf(networkId)) {
    const mac = serviceMac(service)
    for (const vip of service.vips) rows.set(vip, mac)
  }
  return rows
}
