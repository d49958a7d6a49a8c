/** A route as the API shows it, and the reasons why it carries nothing at present. */
import { shellWord } from "../../base/shell-word.ts"
import type { Catalog } from "../catalog.ts"
import type { Problem } from "../node.ts"
import { selectEndpoints } from "../services/members.ts"
import { parseSelector } from "../services/selector.ts"
import { tenantField } from "../tenant.ts"
import type { RouteRecord, RouteView } from "./route.ts"
import { routerOf } from "./routers.ts"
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
  if (router === null && hasUnsafeRouter(catalog, route))
    return `${route.via} is between a secure and a plain network, or two with overlapping subnets`
  if (router === null)
    return route.via ? `no workload ${route.via} runs on the network` : "none of its nodes forwards for it"
  if (!catalog.alive.has(router.nodeId)) return `node ${catalog.nameOf("nodes", router.nodeId)} has failed`
  return null
}

function hasUnsafeRouter(catalog: Catalog, { networkId, via }: RouteRecord): boolean {
  return selectEndpoints(catalog, networkId, { kind: "name", name: via ?? "" }).some((each) => each.isUnsafeRouter)
}

/** Null while the route is up. */
export function routeProblem(catalog: Catalog, route: RouteRecord): Problem | null {
  const reason = whyDown(catalog, route)
  if (reason === null) return null
  const network = catalog.nameOf("networks", route.networkId)
  const message = `route ${route.id} of network ${network} ${describeRoute(route)} is down: ${reason}`
  const ofWorkload = hasUnsafeRouter(catalog, route)
    ? `disconnect ${route.via} from the other network`
    : `start ${route.via} on network ${network}`
  const remedy = route.via ? ofWorkload : "see `ovl status` on its nodes"
  return { code: "route_down", message, hint: `${remedy}, or: ovl route rm ${route.id}`, level: "warning" }
}

/** For the answer to `route add`. */
export function routeWarnings(catalog: Catalog, route: RouteRecord): Problem[] {
  const network = catalog.networks.get(route.networkId)
  if (!network) return []
  const warnings = [routeProblem(catalog, route) ?? []].flat()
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
