/** Warns of routes by a node that reach more than their user may expect, or another place. */
import { shellWord } from "../../base/shell-word.ts"
import { bareIp, parseSubnet } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { candidateAddresses, isPrivateAddress } from "../nodes/node-addresses.ts"
import type { Problem } from "../nodes/node.ts"
import { containsAny, OUTSIDE_SELECTOR } from "../services/selector.ts"
import { mayServe } from "../tenants/tenant.ts"
import type { RouteRecord } from "./route.ts"
import { DEFAULT_DESTINATION } from "./settings.ts"
import { titleOf } from "./view.ts"
import type { RuleRecord } from "../rules/rule.ts"
import { selectEndpoints } from "../services/members.ts"
import { isRouteOf } from "./workload-routes.ts"

/** The targets of rules that include every LAN without naming one. */
const EVERY_ADDRESS = ["any", "0.0.0.0/0", "::/0"]

export function allowsEveryAddress({ to }: Pick<RuleRecord, "to">): boolean {
  return EVERY_ADDRESS.includes(to)
}

/** Whether a rule names workloads of which none gets the route. */
function areOtherWorkloads(clusterState: ClusterState, route: RouteRecord, { from }: RuleRecord): boolean {
  const named = selectEndpoints(clusterState, route.networkId, { kind: "name", name: from })
  return named.length > 0 && !named.some((endpoint) => isRouteOf(route, endpoint))
}

/** Returns `openLanWarning` for all routes of a network that was opened, or has got a rule to every address. */
export function openLanWarnings(clusterState: ClusterState, networkId: string): Problem[] {
  return [...clusterState.routesOf(networkId)].flatMap((route) => openLanWarning(clusterState, route))
}

/** Warns that a default route by a node also leads to the node's LAN, unless the network's rules prevent that. */
export function openLanWarning(clusterState: ClusterState, route: RouteRecord): Problem[] {
  const network = clusterState.networks.get(route.networkId)
  if (!network || route.to !== DEFAULT_DESTINATION || route.via !== undefined) return []
  const wideRule = [...clusterState.rulesOf(network.id)].find(
    (rule) => allowsEveryAddress(rule) && !areOtherWorkloads(clusterState, route, rule),
  )
  if (network.closed && !wideRule) return []
  const steps = [`\`ovl rule add ${network.name} --from ${shellWord(route.from)} --to ${OUTSIDE_SELECTOR}\``]
  if (wideRule) steps.push(`narrow rule ${wideRule.id} from ${wideRule.from} to ${wideRule.to}`)
  if (!network.closed)
    steps.push(`\`ovl network update ${network.name} --closed\`, which blocks all that no rule allows`)
  const remedy = network.allowSpoof
    ? `a rule to ${OUTSIDE_SELECTOR}, on a closed network without --allow-spoof`
    : steps.join(", then ")
  const message = `${titleOf(clusterState, route)} also opens the LAN of its node`
  return [{ code: "route_opens_lan", message, hint: `for the internet alone: ${remedy}`, level: "warning" }]
}

/** Warns if a route's destination is private. Call it for a node whose host reaches that only by its default route. */
export function defaultGatewayWarning(clusterState: ClusterState, route: RouteRecord, nodeId: string): Problem[] {
  const network = clusterState.networks.get(route.networkId)
  if (!network || !isPrivateAddress(bareIp(route.to))) return []
  const destination = parseSubnet(route.to)
  const inside = [...clusterState.nodes.values()].filter(
    (node) =>
      node.state === "member" && mayServe(node, network.tenant) && containsAny(destination, candidateAddresses(node)),
  )
  // A destination that is wider than the node's own LAN still leads to that LAN.
  if (inside.some(({ id }) => id === nodeId)) return []
  const node = clusterState.nameOf("nodes", nodeId)
  const message = `${titleOf(clusterState, route)}: node ${node} sends these private addresses to its default gateway`
  const other = inside.find(({ id }) => !route.nodeIds?.includes(id))
  const hint = `unless that gateway leads there, replace the route with one by a node in that LAN${other ? `, such as ${other.name}` : ""}`
  return [{ code: "route_by_default_gateway", message, hint, level: "warning" }]
}
