/** A route as the API shows it, and the reasons why it carries nothing at present. */
import { shellWord } from "../../base/shell-word.ts"
import { sortedBy } from "../../base/sort.ts"
import type { ClusterState } from "../cluster-state.ts"
import { memberNodes } from "../nodes/members.ts"
import { selectEndpoints } from "../services/members.ts"
import { parseSelector } from "../services/selector.ts"
import { problemOfTenant, tenantField } from "../tenants/tenant.ts"
import type { Obstacle } from "./router-namespace.ts"
import type { RouteRecord, RouteView } from "./route.ts"
import { mayBeVia, routerOf } from "./routers.ts"
import { describeRoute } from "./settings.ts"
import { nodesOfRoute, removedNodesOf } from "./route-nodes.ts"
import { newProblem, type Problem } from "../problem.ts"

/** Builds the API's view of a route. All functions of this file need the network's endpoints in the cluster state. */
export function routeView(clusterState: ClusterState, route: RouteRecord): RouteView {
  const { id, networkId, nodeIds, ...rest } = route
  const removedNodes = removedNodesOf(clusterState, route)
  const router = routerOf(clusterState, route)
  const reason = whyDown(clusterState, route)
  return {
    id,
    network: clusterState.nameOf("networks", networkId),
    ...tenantField(clusterState.networks.get(networkId)?.tenant),
    ...rest,
    ...(nodeIds && { nodes: nodesOfRoute(clusterState, route).map(({ name }) => name) }),
    ...(removedNodes.length > 0 && { removedNodes }),
    node: router && clusterState.nameOf("nodes", router.nodeId),
    ...(reason === null ? { state: "up" } : { state: "down", reason }),
  }
}

function whyDown(clusterState: ClusterState, route: RouteRecord): string | null {
  const router = routerOf(clusterState, route)
  const removed = removedNodesOf(clusterState, route)
  if (removed.length === route.nodeIds?.length) return removalText(clusterState, removed)
  if (router === null && hasUnsafeRouter(clusterState, route))
    return `${route.via} is between a secure and an unencrypted network, or two with overlapping subnets`
  if (router === null && namesNoWorkload(clusterState, route))
    return `${route.via} is an attached host, a WireGuard client or the router of a route by a node, which --via cannot name`
  if (router === null)
    return route.via ? `no workload ${route.via} runs on the network` : "none of its nodes forwards for it"
  if (!clusterState.alive.has(router.nodeId)) return `node ${clusterState.nameOf("nodes", router.nodeId)} has failed`
  return null
}

function isMember(clusterState: ClusterState, name: string): boolean {
  return clusterState.find("nodes", name)?.state === "member"
}

function removalText(clusterState: ClusterState, names: readonly string[]): string {
  const textOf = (name: string) =>
    `node ${name} ${isMember(clusterState, name) ? "has joined again since the route was added" : "has left the cluster"}`
  return names.map(textOf).join(", and ")
}

/** Returns the hint that binds a route to the nodes that have the names of its removed nodes. */
function bindingHint(clusterState: ClusterState, route: RouteRecord): string {
  const { networkId, to, from, device } = route
  const names = nodesOfRoute(clusterState, route).map(({ id, name }) => (name === id ? "NODE" : name))
  const words = [clusterState.nameOf("networks", networkId), "--to", to, ...names.flatMap((name) => ["--node", name])]
  if (device !== undefined) words.push("--device", device)
  if (from !== "any") words.push("--from", from)
  const missing = names.filter((name) => !isMember(clusterState, name))
  const first = missing.length > 0 ? `join ${missing.join(" and ")}, then ` : ""
  return `${first}bind the route again: \`ovl route add ${words.map(shellWord).join(" ")}\``
}

/** Returns a warning if some of the route's nodes are no longer in the cluster, and otherwise null. */
export function removedStandbyProblem(clusterState: ClusterState, route: RouteRecord): Problem | null {
  const removed = removedNodesOf(clusterState, route)
  if (removed.length === 0) return null
  const message = `${titleOf(clusterState, route)} lacks a standby: ${removalText(clusterState, removed)}`
  return newProblem("route_no_standby", { message, hint: bindingHint(clusterState, route) })
}

/** Returns a warning for each of the routes that has a node which is no longer in the cluster. */
export function unboundWarnings(clusterState: ClusterState, routes: Iterable<RouteRecord>): Problem[] {
  return [...routes].flatMap((route) => {
    const isDown = removedNodesOf(clusterState, route).length === route.nodeIds?.length
    const problem = isDown ? routeProblem(clusterState, route) : removedStandbyProblem(clusterState, route)
    return problem ? problemOfTenant(problem, clusterState.networks.get(route.networkId)?.tenant) : []
  })
}

function hasUnsafeRouter(clusterState: ClusterState, { networkId, via }: RouteRecord): boolean {
  return selectEndpoints(clusterState, networkId, { kind: "name", name: via ?? "" }).some((each) => each.isUnsafeRouter)
}

function namesNoWorkload(clusterState: ClusterState, { networkId, via }: RouteRecord): boolean {
  const named = selectEndpoints(clusterState, networkId, { kind: "name", name: via ?? "" })
  return named.length > 0 && !named.some(mayBeVia)
}

function remedyOf(clusterState: ClusterState, route: RouteRecord): string {
  if (removedNodesOf(clusterState, route).length > 0) return bindingHint(clusterState, route)
  if (!route.via) return "see `ovl status` on its nodes"
  if (hasUnsafeRouter(clusterState, route)) return `disconnect ${route.via} from the other network`
  if (namesNoWorkload(clusterState, route)) return "name a workload in --via, or a node in --node"
  return `start ${route.via} on network ${clusterState.nameOf("networks", route.networkId)}`
}

/** Returns a warning for a route that is down, or null while the route is up. */
export function routeProblem(clusterState: ClusterState, route: RouteRecord): Problem | null {
  const reason = whyDown(clusterState, route)
  if (reason === null) return null
  const message = `${titleOf(clusterState, route)} is down: ${reason}`
  const remedy = remedyOf(clusterState, route)
  const router = routerOf(clusterState, route)
  const about = router ? { about: { nodes: [clusterState.nameOf("nodes", router.nodeId)] } } : {}
  return newProblem("route_down", { message, hint: `${remedy}, or ${removalHint(route)}`, ...about })
}

/**
 * Returns the hint to remove a route that is down. Until it is removed, the route keeps its traffic from leaving
 * another way, as a VPN's must.
 */
function removalHint({ id }: RouteRecord): string {
  return `let its traffic leave another way: \`ovl route rm ${id}\``
}

export function titleOf(clusterState: ClusterState, route: RouteRecord): string {
  return `route ${route.id} of network ${clusterState.nameOf("networks", route.networkId)} ${describeRoute(route)}`
}

export function obstacleProblem(
  clusterState: ClusterState,
  route: RouteRecord,
  { nodeId, obstacle, standsBy }: { nodeId: string; obstacle: Obstacle; standsBy?: boolean },
): Problem {
  const node = clusterState.nameOf("nodes", nodeId)
  const effect = standsBy ? "lacks a standby" : obstacle.isPartial ? "refuses IPv6" : "is down"
  const message = `${titleOf(clusterState, route)} ${effect}: node ${node} ${obstacle.why}`
  const hint = `it follows by itself once that has changed; or ${removalHint(route)}`
  return newProblem(standsBy ? "route_no_standby" : "route_down", { message, hint })
}

/**
 * Returns a warning if the loss of this node would leave the cluster without the leader that a standby's takeover
 * needs, and otherwise null.
 */
export function majorityProblem(
  clusterState: ClusterState,
  route: RouteRecord,
  { nodeId, isOnEtcd }: { nodeId: string; isOnEtcd: boolean },
): Problem | null {
  const voters = memberNodes(clusterState.nodes).filter(({ voter }) => voter)
  const left = voters.filter(({ id }) => id !== nodeId).length
  if (isOnEtcd ? left > 0 : 2 * left > voters.length) return null
  const why = `without node ${clusterState.nameOf("nodes", nodeId)} the cluster has no leader, which a takeover needs`
  const hint = "use three servers, or put a node that is no server first"
  return newProblem("route_no_standby", { message: `${titleOf(clusterState, route)}: ${why}`, hint })
}

/** Returns the warnings for the answer to `route add`. `ofRouter` is the problem that the router's own node reports. */
export function routeWarnings(clusterState: ClusterState, route: RouteRecord, ofRouter?: Problem): Problem[] {
  const network = clusterState.networks.get(route.networkId)
  if (!network) return []
  const warnings = [ofRouter ?? routeProblem(clusterState, route) ?? []].flat()
  const selector = parseSelector(route.from)
  if (selector.kind !== "any" && selectEndpoints(clusterState, network.id, selector).length === 0) {
    const message = `route ${route.id}: ${route.from} selects nothing on network ${network.name} at present`
    const hint = `ovl endpoint ls --network ${shellWord(network.name)}`
    warnings.push(newProblem("route_selects_nothing", { message, hint }))
  }
  return warnings
}

/** Returns the routes sorted by age, oldest first. */
export function sortedRoutes(routes: Iterable<RouteRecord>): RouteRecord[] {
  return sortedBy(routes, ({ created, id }) => `${created} ${id}`)
}
