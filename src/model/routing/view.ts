/** A route as the API shows it, and the reasons why it carries nothing at present. */
import { shellWord } from "../../base/shell-word.ts"
import type { Catalog } from "../catalog.ts"
import type { Problem } from "../node.ts"
import { selectEndpoints } from "../services/members.ts"
import { parseSelector } from "../services/selector.ts"
import { tenantField } from "../tenant.ts"
import type { Obstacle } from "./relay-state.ts"
import type { RouteRecord, RouteView } from "./route.ts"
import { mayBeVia, routerOf } from "./routers.ts"
import { describeRoute } from "./settings.ts"

/** The catalog must have the endpoints of the route's network, here and below. */
export function routeView(catalog: Catalog, route: RouteRecord): RouteView {
  const { id, networkId, nodeIds, ...rest } = route
  const router = routerOf(catalog, route)
  const reason = whyDown(catalog, route)
  return {
    id,
    network: catalog.nameOf("networks", networkId),
    ...tenantField(catalog.networks.get(networkId)?.tenant),
    ...rest,
    ...(nodeIds && { nodes: nodeIds.map((each) => catalog.nameOf("nodes", each)) }),
    node: router && catalog.nameOf("nodes", router.nodeId),
    ...(reason === null ? { state: "up" } : { state: "down", reason }),
  }
}

function whyDown(catalog: Catalog, route: RouteRecord): string | null {
  const router = routerOf(catalog, route)
  if (route.nodeIds?.every((id) => catalog.nodes.get(id)?.state !== "member")) return "its nodes have left the cluster"
  if (router === null && hasUnsafeRouter(catalog, route))
    return `${route.via} is between a secure and an unencrypted network, or two with overlapping subnets`
  if (router === null && namesNoWorkload(catalog, route))
    return `${route.via} is an attached host, a WireGuard client or the router of a route by a node, which --via cannot name`
  if (router === null)
    return route.via ? `no workload ${route.via} runs on the network` : "none of its nodes forwards for it"
  if (!catalog.alive.has(router.nodeId)) return `node ${catalog.nameOf("nodes", router.nodeId)} has failed`
  return null
}

function hasUnsafeRouter(catalog: Catalog, { networkId, via }: RouteRecord): boolean {
  return selectEndpoints(catalog, networkId, { kind: "name", name: via ?? "" }).some((each) => each.isUnsafeRouter)
}

function namesNoWorkload(catalog: Catalog, { networkId, via }: RouteRecord): boolean {
  const named = selectEndpoints(catalog, networkId, { kind: "name", name: via ?? "" })
  return named.length > 0 && !named.some(mayBeVia)
}

function remedyOf(catalog: Catalog, route: RouteRecord): string {
  if (!route.via) return "see `ovl status` on its nodes"
  if (hasUnsafeRouter(catalog, route)) return `disconnect ${route.via} from the other network`
  if (namesNoWorkload(catalog, route)) return "name a workload in --via, or a node in --node"
  return `start ${route.via} on network ${catalog.nameOf("networks", route.networkId)}`
}

/** Null while the route is up. */
export function routeProblem(catalog: Catalog, route: RouteRecord): Problem | null {
  const reason = whyDown(catalog, route)
  if (reason === null) return null
  const message = `${titleOf(catalog, route)} is down: ${reason}`
  const remedy = remedyOf(catalog, route)
  return { code: "route_down", message, hint: `${remedy}, or: ovl route rm ${route.id}`, level: "warning" }
}

function titleOf(catalog: Catalog, route: RouteRecord): string {
  return `route ${route.id} of network ${catalog.nameOf("networks", route.networkId)} ${describeRoute(route)}`
}

export function obstacleProblem(
  catalog: Catalog,
  route: RouteRecord,
  { nodeId, obstacle, standsBy }: { nodeId: string; obstacle: Obstacle; standsBy?: boolean },
): Problem {
  const node = catalog.nameOf("nodes", nodeId)
  const effect = standsBy ? "lacks a standby" : obstacle.isPartial ? "refuses IPv6" : "is down"
  const message = `${titleOf(catalog, route)} ${effect}: node ${node} ${obstacle.why}`
  const hint = `it follows by itself once that has changed; or: ovl route rm ${route.id}`
  return { code: standsBy ? "route_no_standby" : "route_down", message, hint, level: "warning" }
}

/** A takeover needs a leader. Null if the servers have one after the loss of this node. */
export function majorityProblem(
  catalog: Catalog,
  route: RouteRecord,
  { nodeId, isOnEtcd }: { nodeId: string; isOnEtcd: boolean },
): Problem | null {
  const voters = [...catalog.nodes.values()].filter(({ voter, state }) => voter && state === "member")
  const left = voters.filter(({ id }) => id !== nodeId).length
  if (isOnEtcd ? left > 0 : 2 * left > voters.length) return null
  const why = `without node ${catalog.nameOf("nodes", nodeId)} the cluster has no leader, which a takeover needs`
  const hint = "use three servers, or put a node that is no server first"
  return { code: "route_no_standby", message: `${titleOf(catalog, route)}: ${why}`, hint, level: "warning" }
}

/** For the answer to `route add`. `ofRouter`: what the router's own node reports. */
export function routeWarnings(catalog: Catalog, route: RouteRecord, ofRouter?: Problem): Problem[] {
  const network = catalog.networks.get(route.networkId)
  if (!network) return []
  const warnings = [ofRouter ?? routeProblem(catalog, route) ?? []].flat()
  const selector = parseSelector(route.from)
  if (selector.kind !== "any" && selectEndpoints(catalog, network.id, selector).length === 0) {
    const message = `route ${route.id}: ${route.from} selects nothing on network ${network.name} at present`
    const hint = `ovl endpoint ls --network ${shellWord(network.name)}`
    warnings.push({ code: "route_selects_nothing", message, hint, level: "warning" })
  }
  return warnings
}

/** Oldest first. */
export function sortedRoutes(routes: Iterable<RouteRecord>): RouteRecord[] {
  return [...routes].sort((a, b) => (`${a.created} ${a.id}` < `${b.created} ${b.id}` ? -1 : 1))
}
