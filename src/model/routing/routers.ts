/** The endpoint that forwards for a route: the workload of `--via`, or the relay that a node keeps for `--node`. */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../catalog.ts"
import type { EndpointRecord } from "../endpoint.ts"
import { isHost, isRouteRelay, isWireguardClient } from "../endpoint-kind.ts"
import { selectEndpoints } from "../services/members.ts"
import type { RouteRecord } from "./route.ts"

export function endpointOfRoute({ name }: EndpointRecord): OvlError {
  return new OvlError("endpoint_of_route", `endpoint ${name}: it is the router of a route`, {
    hint: "it is removed with the last of its routes, which `ovl route ls` lists",
  })
}

export function relayOn(
  catalog: Catalog,
  nodeId: string,
  { networkId, relay }: { networkId: string; relay: string },
): EndpointRecord | null {
  return (
    catalog.endpointsOfWorkloadOn(nodeId, relay, catalog.networks.get(networkId)?.tenant).find(isRouteRelay) ?? null
  )
}

export function mayBeVia(endpoint: EndpointRecord): boolean {
  return !isRouteRelay(endpoint) && !isHost(endpoint) && !isWireguardClient(endpoint)
}

/** Of several endpoints with the name, the oldest on a live node. The catalog must have those of the network. */
export function routerOf(catalog: Catalog, route: RouteRecord): EndpointRecord | null {
  const named = selectEndpoints(catalog, route.networkId, { kind: "name", name: route.via ?? route.relay ?? "" })
  const mayForward = (each: EndpointRecord) =>
    route.nodeIds ? isRouteRelay(each) && route.nodeIds.includes(each.nodeId) : mayBeVia(each)
  const order = ({ nodeId, created, id }: EndpointRecord) => `${catalog.alive.has(nodeId) ? 0 : 1} ${created} ${id}`
  const placed = named.filter((each) => each.netns !== null && !each.isUnsafeRouter && mayForward(each))
  return placed.sort((a, b) => (order(a) < order(b) ? -1 : 1))[0] ?? null
}
