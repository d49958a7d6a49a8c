/** `/api/v1/routes`. */
import * as z from "zod"
import type { ForwardingFault } from "../../agent/dataplane/forwarding-faults.ts"
import { askRouters } from "../../agent/reachability/workload-routes.ts"
import type { Catalog } from "../../model/catalog.ts"
import { requireFeature } from "../../model/features.ts"
import type { Obstacles } from "../../model/routing/relay-state.ts"
import type { RouteRecord, RouteView } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { describeRoute, routeSettings } from "../../model/routing/settings.ts"
import { routeView, routeWarnings, sortedRoutes } from "../../model/routing/view.ts"
import { admit } from "../access.ts"
import { type Route, type RouteCall, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { askRelays, relayFault, settleRelays, standbyWarnings } from "./route-relays.ts"
import { settle, withProblems } from "./settle.ts"

const { list, create, get, remove } = standardRoutes("routes")
const BY_NODE = "a route by a node"

export const networkRouteRoutes: Route[] = [
  route({
    ...list,
    summary: "List the routes of all networks, or of one, oldest first",
    query: z.strictObject({ network: z.string().optional() }),
    isCostly: true,
    async handle({ query: { network }, ...call }) {
      const { catalog } = call.node
      const routes = sortedRoutes(
        network === undefined
          ? catalog.records("routes").values()
          : catalog.routesOf(catalog.get("networks", network).id),
      )
      const complete = await call.node.completeCatalog([...new Set(routes.map(({ networkId }) => networkId))])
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
      // The leader checks too, but an older one does not know the call.
      requireFeature(node.catalog, "network_routes", "route add")
      const networkId = node.catalog.get("networks", network).id
      const { route: added, revision } = await node.cluster.addRoute({ ...request, networkId })
      const problems = await settle(call, { what: `route ${added.id}`, revision, networkIds: [networkId] })
      const relays = await settleRelays(call, [added])
      const catalog = await node.completeCatalog([networkId])
      const answers = { routers: await askRouters({ catalog, requests: call.requests }, [added]), ...relays }
      const warnings = [
        ...(problems.length > 0 ? problems : relays.problems),
        ...routeWarnings(catalog, added, faultOf(catalog, added, answers)?.problem),
        ...(await standbyWarnings(call, catalog, added, relays.obstacles)),
      ]
      return withProblems(viewOf(catalog, added, answers), warnings)
    },
  }),
  route({
    ...get,
    summary: "Show a route by id or unique id prefix",
    async handle(call) {
      const found = call.node.catalog.get("routes", call.params.ref!)
      return (await viewsOf(call, await call.node.completeCatalog([found.networkId]), [found]))[0]!
    },
  }),
  route({
    ...remove,
    summary: "Remove a route. One by a node needs an administrator",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const found = call.node.catalog.get("routes", call.params.ref!)
      if (found.nodeIds) admit(call.caller, "full", BY_NODE)
      const { revision } = await call.node.cluster.removeRoute({ id: found.id })
      const ifUnconfirmed = "the route is removed, but workloads there may still have it; see `ovl status` there"
      const change = { what: `route ${found.id}`, revision, networkIds: [found.networkId], ifUnconfirmed }
      const problems = await settle(call, change)
      await settleRelays(call, [found])
      return problems
    },
  }),
]

async function viewsOf(
  call: Pick<RouteCall<unknown, unknown>, "node" | "requests" | "share">,
  catalog: Catalog,
  routes: readonly RouteRecord[],
): Promise<RouteView[]> {
  const [routers, { obstacles }] = await Promise.all([
    askRouters({ catalog, requests: call.requests }, routes),
    askRelays(call, routes),
  ])
  return routes.map((each) => viewOf(catalog, each, { routers, obstacles }))
}

/** What the nodes of routers and relays have said. */
interface Answers {
  routers: ReadonlyMap<string, ForwardingFault | null>
  obstacles: Obstacles
}

function faultOf(catalog: Catalog, record: RouteRecord, { routers, obstacles }: Answers): ForwardingFault | undefined {
  return routers.get(record.id) ?? relayFault(catalog, record, obstacles)
}

function viewOf(catalog: Catalog, record: RouteRecord, answers: Answers): RouteView {
  const [view, fault] = [routeView(catalog, record), faultOf(catalog, record, answers)]
  if (fault?.isDown) return { ...view, state: "down", reason: fault.reason }
  const hasAnswered = record.nodeIds
    ? answers.obstacles.has(routerOf(catalog, record)?.nodeId ?? "")
    : answers.routers.has(record.id)
  return view.state === "up" && !hasAnswered ? { ...view, unverified: true } : view
}
