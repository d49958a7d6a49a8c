/** Warns of routes by a node that may reach another place than their user expects. */
import { bareIp, parseSubnet } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { candidateAddresses, isPrivateAddress } from "../nodes/node-addresses.ts"
import { containsAny } from "../services/selector.ts"
import { membersServing } from "../tenants/tenant.ts"
import type { RouteRecord } from "./route.ts"
import { titleOf } from "./view.ts"
import { newProblem, type Problem } from "../problem.ts"

/** Warns if a route's destination is private. Call it for a node whose host reaches that only by its default route. */
export function defaultGatewayWarning(clusterState: ClusterState, route: RouteRecord, nodeId: string): Problem[] {
  const network = clusterState.networks.get(route.networkId)
  if (!network || !isPrivateAddress(bareIp(route.to))) return []
  const destination = parseSubnet(route.to)
  const inside = membersServing(clusterState.nodes, network.tenant).filter((node) =>
    containsAny(destination, candidateAddresses(node)),
  )
  // A destination that is wider than the node's own LAN still leads to that LAN.
  if (inside.some(({ id }) => id === nodeId)) return []
  const node = clusterState.nameOf("nodes", nodeId)
  const message = `${titleOf(clusterState, route)}: node ${node} sends these private addresses to its default gateway`
  const other = inside.find(({ id }) => !route.nodeIds?.includes(id))
  const hint = `unless that gateway leads there, replace the route with one by a node in that LAN${other ? `, such as ${other.name}` : ""}`
  return [newProblem("route_by_default_gateway", { message, hint })]
}
