/** Asks the nodes of routes about their relays. Only a node knows whether its host reaches a destination. */
import type { ForwardingFault } from "../../agent/dataplane/forwarding-faults.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { Problem } from "../../model/node.ts"
import { liveNodes, type Obstacle, type Obstacles } from "../../model/routing/relay-state.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { majorityProblem, obstacleProblem, routeProblem } from "../../model/routing/view.ts"
import type { RouteCall } from "../route.ts"
import { settle } from "./settle.ts"

/** Creating a relay waits for the other nodes, and on a secure network for handshakes. */
const PLACE_WAIT_MS = 15_000

type Call = Pick<RouteCall<unknown, unknown>, "node" | "waitFor" | "requests" | "share">

/** With `places`, the nodes first create and remove relays as the routes of this node's catalog need. Never rejects. */
export async function askRelays(
  { node, requests, share }: Omit<Call, "waitFor">,
  routes: readonly RouteRecord[],
  places = false,
): Promise<{ obstacles: Obstacles; revision: number }> {
  const { catalog } = node
  const named = routes.flatMap(({ networkId, nodeIds = [] }) =>
    liveNodes(catalog, { nodeIds }).map((nodeId) => ({ nodeId, networkId })),
  )
  const obstacles = new Map<string, readonly Obstacle[]>()
  let { revision } = catalog
  // One call for each node: a limited one is only asked about its own tenants.
  const calls = [...Map.groupBy(named, ({ nodeId }) => nodeId)].map(async ([nodeId, own]) => {
    const params = { networkIds: [...new Set(own.map(({ networkId }) => networkId))], revision, places }
    const options = { share, ...(places && { timeoutMs: PLACE_WAIT_MS }) }
    const result = (await requests.call([nodeId], "routeRelays", params, options)).get(nodeId)!
    if (!("answer" in result)) return
    obstacles.set(nodeId, result.answer.obstacles)
    revision = Math.max(revision, result.answer.revision)
  })
  await Promise.all(calls)
  return { obstacles, revision }
}

/**
 * Call when these routes have been added, changed or removed. Resolves when the relays follow, and the members use
 * them. `problems` name the nodes that lag.
 */
export async function settleRelays(
  call: Call,
  routes: readonly RouteRecord[],
): Promise<{ obstacles: Obstacles; problems: Problem[] }> {
  const byNodes = routes.filter(({ nodeIds }) => nodeIds)
  if (byNodes.length === 0) return { obstacles: new Map(), problems: [] }
  const networkIds = [...new Set(byNodes.map(({ networkId }) => networkId))]
  // Where a node cannot create a relay, the next one tries in the next round.
  for (let rounds = Math.max(...byNodes.map(({ nodeIds }) => nodeIds!.length)); ; rounds--) {
    const { obstacles, revision } = await askRelays(call, byNodes, true)
    const problems = await settle(call, { what: `the router of route ${byNodes[0]!.id}`, revision, networkIds })
    const catalog = await call.node.completeCatalog(networkIds)
    const stored = byNodes.flatMap(({ id }) => catalog.records("routes").get(id) ?? [])
    if (rounds === 1 || stored.every((route) => routerOf(catalog, route))) return { obstacles, problems }
  }
}

/** As `settleRelays`, for all routes that differ from `earlier`. Returns why the new and changed ones may not work. */
export async function relayWarnings(call: Call, earlier: ReadonlyMap<string, RouteRecord>): Promise<Problem[]> {
  const present = call.node.catalog.records("routes")
  const onlyIn = (all: typeof earlier, others: typeof earlier) =>
    [...all.values()].filter((each) => each.nodeIds && !Bun.deepEquals(each, others.get(each.id)))
  const changed = onlyIn(present, earlier)
  const { obstacles, problems } = await settleRelays(call, [...changed, ...onlyIn(earlier, present)])
  const catalog = await call.node.completeCatalog([...new Set(changed.map(({ networkId }) => networkId))])
  for (const route of changed) {
    const down = relayFault(catalog, route, obstacles)?.problem ?? routeProblem(catalog, route)
    problems.push(...(down ? [down] : []), ...(await standbyWarnings(call, catalog, route, obstacles)))
  }
  return problems
}

/** What keeps the node of the relay, or without one the first node that says so, from carrying the route. */
export function relayFault(catalog: Catalog, route: RouteRecord, obstacles: Obstacles): ForwardingFault | undefined {
  const router = routerOf(catalog, route)
  for (const nodeId of router && catalog.alive.has(router.nodeId) ? [router.nodeId] : (route.nodeIds ?? [])) {
    const own = obstacles.get(nodeId)?.filter(({ routeId }) => routeId === route.id) ?? []
    const obstacle = own.find(({ isPartial }) => !isPartial) ?? own[0]
    if (!obstacle) continue
    const reason = `node ${catalog.nameOf("nodes", nodeId)} ${obstacle.why}`
    return { reason, isDown: !obstacle.isPartial, problem: obstacleProblem(catalog, route, { nodeId, obstacle }) }
  }
  return undefined
}

/** Why the nodes that stand by may not take the route over. */
export async function standbyWarnings(
  { node }: Pick<Call, "node">,
  catalog: Catalog,
  route: RouteRecord,
  obstacles: Obstacles,
): Promise<Problem[]> {
  const { nodeIds = [] } = route
  const active = routerOf(catalog, route)?.nodeId
  if (nodeIds.length < 2 || active === undefined) return []
  const hindered = nodeIds.flatMap((nodeId) => {
    const obstacle = obstacles.get(nodeId)?.find(({ routeId, isPartial }) => routeId === route.id && !isPartial)
    return obstacle && nodeId !== active ? obstacleProblem(catalog, route, { nodeId, obstacle, standsBy: true }) : []
  })
  const isOnEtcd = (await node.cluster.info()).etcd !== undefined
  return [...hindered, majorityProblem(catalog, route, { nodeId: active, isOnEtcd }) ?? []].flat()
}
