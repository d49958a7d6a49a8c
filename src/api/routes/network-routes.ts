/** `/api/v1/routes`: lists, adds, shows and removes the routes of networks. */
import type { ForwardingFault } from "../../agent/dataplane/forwarding-faults.ts"
import { askRouters } from "../../agent/reachability/workload-routes.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { Obstacles } from "../../model/routing/router-namespace.ts"
import type { RouteRecord, RouteView } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { describeRoute, routeSettings } from "../../model/routing/settings.ts"
import { routeView, routeWarnings, sortedRoutes, unboundWarnings } from "../../model/routing/view.ts"
import { admit } from "../access.ts"
import { type ApiRoute, type RouteCall, route } from "../route.ts"
import { listedParts, networkIdsOf, networkQuery, standardRoutes } from "./resource.ts"
import { askRouterNodes, gatewayWarnings, routerNodeFault, settleRouterNodes, standbyWarnings } from "./router-nodes.ts"
import { settle, withProblems } from "./settle.ts"
import { crossingWarning } from "../../model/rules/egress-gaps.ts"
import { outdatedByRoutes } from "../../model/wireguard/outdated-files.ts"

const { list, create, get, remove } = standardRoutes("routes")
const BY_NODE = "a route by a node"

export const networkRouteRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List the routes of all networks, or of one, oldest first",
    query: networkQuery,
    isCostly: true,
    async handle({ query: { network }, ...call }) {
      const routes = sortedRoutes(listedParts(call.node.clusterState, "routes", network))
      const complete = await call.node.completeClusterState(networkIdsOf(routes))
      return viewsOf(call, complete, routes)
    },
  }),
  route({
    ...create,
    summary: "Add a route; an equal route that exists is returned. One by a node needs an administrator",
    change: "route add",
    object: ({ body }) => `${body.network}: ${describeRoute(routeSettings(body))}`,
    async handle({ body: { network, ...request }, ...call }) {
      const { node } = call
      if (request.nodes?.length) admit(call.caller, "full", BY_NODE)
      const networkId = node.clusterState.get("networks", network).id
      const before = [...node.clusterState.routesOf(networkId)]
      const { route: added, revision } = await node.cluster.addRoute({ ...request, networkId, author: call.author() })
      const problems = await settle(call, { what: `route ${added.id}`, revision, networkIds: [networkId] })
      const routerNodes = await settleRouterNodes(call, [added])
      const clusterState = await node.completeClusterState([networkId])
      const answers = { routers: await askRouters({ clusterState, requests: call.requests }, [added]), ...routerNodes }
      const home = clusterState.get("networks", networkId)
      const warnings = [
        ...(problems.length > 0 ? problems : routerNodes.problems),
        ...routeWarnings(clusterState, added, faultOf(clusterState, added, answers)?.problem),
        ...crossingWarning(home, home, { routes: [added], rules: [...clusterState.rulesOf(networkId)] }),
        ...(await standbyWarnings(call, clusterState, added, routerNodes.obstacles)),
        ...gatewayWarnings(clusterState, added, routerNodes.byGateway),
        ...unboundWarnings(clusterState, clusterState.routesOf(networkId)),
        ...outdatedByRoutes(clusterState, networkId, before),
      ]
      return withProblems(viewOf(clusterState, added, answers), warnings)
    },
  }),
  route({
    ...get,
    summary: "Show a route by id or unique id prefix",
    async handle(call) {
      const found = call.node.clusterState.get("routes", call.params.ref!)
      return (await viewsOf(call, await call.node.completeClusterState([found.networkId]), [found]))[0]!
    },
  }),
  route({
    ...remove,
    summary: "Remove a route. One by a node needs an administrator",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const found = call.node.clusterState.get("routes", call.params.ref!)
      if (found.nodeIds) admit(call.caller, "full", BY_NODE)
      const before = [...call.node.clusterState.routesOf(found.networkId)]
      const { revision } = await call.node.cluster.removeRoute({ id: found.id, author: call.author() })
      const ifUnconfirmed = "the route is removed, but workloads there may still have it; see `ovl status` there"
      const change = { what: `route ${found.id}`, revision, networkIds: [found.networkId], ifUnconfirmed }
      const problems = await settle(call, change)
      await settleRouterNodes(call, [found])
      const clusterState = await call.node.completeClusterState([found.networkId])
      return [...problems, ...outdatedByRoutes(clusterState, found.networkId, before)]
    },
  }),
]

async function viewsOf(
  call: Pick<RouteCall, "node" | "requests" | "share">,
  clusterState: ClusterState,
  routes: readonly RouteRecord[],
): Promise<RouteView[]> {
  const [routers, { obstacles }] = await Promise.all([
    askRouters({ clusterState, requests: call.requests }, routes),
    askRouterNodes(call, routes),
  ])
  return routes.map((each) => viewOf(clusterState, each, { routers, obstacles }))
}

/**
 * The faults that nodes have reported for routes: `routers` for routes through a workload, and `obstacles` for routes
 * through a node's router namespace.
 */
interface Answers {
  routers: ReadonlyMap<string, ForwardingFault | null>
  obstacles: Obstacles
}

function faultOf(
  clusterState: ClusterState,
  record: RouteRecord,
  { routers, obstacles }: Answers,
): ForwardingFault | undefined {
  return routers.get(record.id) ?? routerNodeFault(clusterState, record, obstacles)
}

function viewOf(clusterState: ClusterState, record: RouteRecord, answers: Answers): RouteView {
  const view = routeView(clusterState, record)
  const fault = faultOf(clusterState, record, answers)
  if (fault?.isDown) return { ...view, state: "down", reason: fault.reason }
  const hasAnswered = record.nodeIds
    ? answers.obstacles.has(routerOf(clusterState, record)?.nodeId ?? "")
    : answers.routers.has(record.id)
  return view.state === "up" && !hasAnswered ? { ...view, unverified: true } : view
}
