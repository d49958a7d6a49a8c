/** The networks that a workload may be on while it is the router of a route. */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"

/**
 * `endpoints` are all of the router of a route of `network`. It would pass the content of a secure network on to a plain
 * one, and so to the underlay. Errors: router_unsafe (conflict).
 */
export function checkRouter(catalog: Catalog, network: NetworkRecord, endpoints: readonly EndpointRecord[]): void {
  const networks = endpoints.flatMap(({ networkId }) => catalog.networks.get(networkId) ?? [])
  const other = networks.find(({ secure }) => secure !== network.secure)
  if (!other) return
  const [secure, plain] = network.secure ? [network, other] : [other, network]
  const between = `between the secure network ${secure.name} and the plain network ${plain.name}`
  throw new OvlError("router_unsafe", `workload ${endpoints[0]!.workload}: cannot route ${between}`, {
    hint: "the packets would cross the underlay unencrypted; use two secure networks",
  })
}
