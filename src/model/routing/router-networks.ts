/** The networks that a workload may be on while it is the router of a route. */
import { OvlError } from "../../base/errors.ts"
import { parseSubnet, subnetsOverlap } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import { isHost } from "../endpoints/endpoint-kind.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { selects } from "../services/members.ts"

/** Returns whether a route of the endpoint's network names the endpoint in `--via`. */
export function isNamedRouter(clusterState: ClusterState, endpoint: EndpointRecord): boolean {
  const routes = [...clusterState.routesOf(endpoint.networkId)]
  return (
    !isHost(endpoint) && routes.some(({ via }) => via !== undefined && selects({ kind: "name", name: via }, endpoint))
  )
}

/** Returns the endpoints on the same node that have this endpoint's workload or share its network namespace. */
export function endpointsBeside(clusterState: ClusterState, endpoint: EndpointRecord): EndpointRecord[] {
  return clusterState.endpointsOfNode(endpoint.nodeId).filter((other) => areTogether(endpoint, other))
}

export function areTogether(a: EndpointRecord, b: EndpointRecord): boolean {
  const isOneWorkload = a.workload === b.workload && a.tenant === b.tenant
  return a.nodeId === b.nodeId && (isOneWorkload || (a.netnsId !== null && a.netnsId === b.netnsId))
}

/**
 * Returns the error router_unsafe (conflict) if `router` cannot route for its network while its namespace also has the
 * endpoints `others`, or null if it can.
 */
export function routerConflict(
  clusterState: ClusterState,
  router: EndpointRecord,
  others: readonly EndpointRecord[],
): OvlError | null {
  const own = clusterState.networks.get(router.networkId)
  for (const { networkId } of others) {
    const other = clusterState.networks.get(networkId)
    const conflict = own && other && own.id !== other.id && conflictBetween(own, other)
    if (!conflict) continue
    const message = `workload ${router.workload}: cannot route between ${conflict.between}`
    return new OvlError("router_unsafe", message, { hint: conflict.hint })
  }
  return null
}

function conflictBetween(own: NetworkRecord, other: NetworkRecord): { between: string; hint: string } | null {
  if (own.secure !== other.secure) {
    const [secure, plain] = own.secure ? [own, other] : [other, own]
    const between = `the secure network ${secure.name} and the unencrypted network ${plain.name}`
    return { between, hint: "the packets would travel between hosts unencrypted; use two secure networks" }
  }
  const overlaps = ({ subnet }: { subnet: string }) =>
    other.subnets.some((each) => subnetsOverlap(parseSubnet(each.subnet), parseSubnet(subnet)))
  if (!own.subnets.some(overlaps)) return null
  const between = `the networks ${own.name} and ${other.name}, whose subnets overlap`
  return { between, hint: "replies could reach the wrong network; give them different subnets" }
}
