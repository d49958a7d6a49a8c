/** Finds the endpoint that forwards for a route: the workload of `--via`, or a node's router namespace for `--node`. */
import { OvlError } from "../../base/errors.ts"
import { sortedBy } from "../../base/sort.ts"
import type { ClusterState } from "../cluster-state.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import { isHost, isRouterEndpoint, isWireguardClient } from "../endpoints/endpoint-kind.ts"
import { selectEndpoints } from "../services/members.ts"
import type { RouteRecord } from "./route.ts"
import { ROUTER_REMOVAL_HINT } from "../endpoints/removal-hint.ts"

export function endpointOfRoute({ name }: EndpointRecord): OvlError {
  return new OvlError("endpoint_of_route", `endpoint ${name}: it is the router of a route`, {
    hint: ROUTER_REMOVAL_HINT,
  })
}

export function routerOn(
  clusterState: ClusterState,
  nodeId: string,
  { networkId, relay }: { networkId: string; relay: string },
): EndpointRecord | null {
  return (
    clusterState
      .endpointsOfWorkloadOn(nodeId, relay, clusterState.networks.get(networkId)?.tenant)
      .find(isRouterEndpoint) ?? null
  )
}

export function mayBeVia(endpoint: EndpointRecord): boolean {
  return !isRouterEndpoint(endpoint) && !isHost(endpoint) && !isWireguardClient(endpoint)
}

/**
 * Returns the endpoint that forwards for a route. If several have the name, the oldest on a live node is chosen. The
 * cluster state must have the endpoints of the route's network.
 */
export function routerOf(clusterState: ClusterState, route: RouteRecord): EndpointRecord | null {
  const named = selectEndpoints(clusterState, route.networkId, { kind: "name", name: route.via ?? route.relay ?? "" })
  const mayForward = (each: EndpointRecord) =>
    route.nodeIds ? isRouterEndpoint(each) && route.nodeIds.includes(each.nodeId) : mayBeVia(each)
  const order = ({ nodeId, created, id }: EndpointRecord) =>
    `${clusterState.alive.has(nodeId) ? 0 : 1} ${created} ${id}`
  const placed = named.filter((each) => each.netns !== null && !each.isUnsafeRouter && mayForward(each))
  return sortedBy(placed, order)[0] ?? null
}
