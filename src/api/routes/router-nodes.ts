/**
 * Asks the nodes that carry routes about their router namespaces. Only a node itself can tell whether its host reaches
 * a destination.
 */
import type { ForwardingFault } from "../../agent/dataplane/forwarding-faults.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { liveNodes, type Obstacle, type Obstacles } from "../../model/routing/router-namespace.ts"
import type { RouteRecord } from "../../model/routing/route.ts"
import { routerOf } from "../../model/routing/routers.ts"
import { majorityProblem, obstacleProblem, routeProblem } from "../../model/routing/view.ts"
import type { RouteCall } from "../route.ts"
import { networkIdsOf } from "./resource.ts"
import { settle } from "./settle.ts"
import { defaultGatewayWarning } from "../../model/routing/reach-warnings.ts"
import type { Problem } from "../../model/problem.ts"

/**
 * How long a node may take to create a router namespace. The creation waits for the other nodes, and on a secure
 * network for WireGuard handshakes.
 */
const PLACE_WAIT_MS = 15_000

type Call = Pick<RouteCall, "node" | "waitFor" | "requests" | "share">

interface NodeAnswers {
  obstacles: Obstacles
  /** The ids of the routes whose packets a node sends to its default gateway, by node id. */
  byGateway: ReadonlyMap<string, readonly string[]>
}

/**
 * Asks the live nodes of these routes what keeps them from carrying the routes. If `places` is set, the nodes first
 * create and remove router namespaces to match the routes in this node's cluster state. Never rejects.
 */
export async function askRouterNodes(
  { node, requests, share }: Omit<Call, "waitFor">,
  routes: readonly RouteRecord[],
  places = false,
): Promise<NodeAnswers & { revision: number }> {
  const { clusterState } = node
  const named = routes.flatMap(({ networkId, nodeIds = [] }) =>
    liveNodes(clusterState, { nodeIds }).map((nodeId) => ({ nodeId, networkId })),
  )
  const obstacles = new Map<string, readonly Obstacle[]>()
  const byGateway = new Map<string, readonly string[]>()
  let { revision } = clusterState
  // Each node gets a call of its own, because a limited node may be asked only about its own tenants.
  const calls = [...Map.groupBy(named, ({ nodeId }) => nodeId)].map(async ([nodeId, own]) => {
    const params = { networkIds: networkIdsOf(own), revision, places }
    const options = { share, ...(places && { timeoutMs: PLACE_WAIT_MS }) }
    const result = (await requests.call([nodeId], "routeRelays", params, options)).get(nodeId)!
    if (!("answer" in result)) return
    obstacles.set(nodeId, result.answer.obstacles)
    byGateway.set(nodeId, result.answer.byGateway ?? [])
    revision = Math.max(revision, result.answer.revision)
  })
  await Promise.all(calls)
  return { obstacles, byGateway, revision }
}

/**
 * Has the nodes create and remove router namespaces after these routes were added, changed or removed. Resolves when
 * the namespaces match the routes, and the networks' endpoints use them. `problems` names the nodes that lag.
 */
export async function settleRouterNodes(
  call: Call,
  routes: readonly RouteRecord[],
): Promise<NodeAnswers & { problems: Problem[] }> {
  const byNodes = routes.filter(({ nodeIds }) => nodeIds)
  if (byNodes.length === 0) return { obstacles: new Map(), byGateway: new Map(), problems: [] }
  const networkIds = networkIdsOf(byNodes)
  // If a node cannot create the router namespace, the route's next node tries in the next iteration.
  for (let rounds = Math.max(...byNodes.map(({ nodeIds }) => nodeIds!.length)); ; rounds--) {
    const { revision, ...answers } = await askRouterNodes(call, byNodes, true)
    const problems = await settle(call, { what: `the router of route ${byNodes[0]!.id}`, revision, networkIds })
    const clusterState = await call.node.completeClusterState(networkIds)
    const stored = byNodes.flatMap(({ id }) => clusterState.records("routes").get(id) ?? [])
    if (rounds === 1 || stored.every((route) => routerOf(clusterState, route))) return { ...answers, problems }
  }
}

/**
 * Calls `settleRouterNodes` for all routes that differ from `earlier`. Returns warnings about new and changed routes that
 * may not work.
 */
export async function routerNodeWarnings(call: Call, earlier: ReadonlyMap<string, RouteRecord>): Promise<Problem[]> {
  const present = call.node.clusterState.records("routes")
  const onlyIn = (all: typeof earlier, others: typeof earlier) =>
    [...all.values()].filter((each) => each.nodeIds && !Bun.deepEquals(each, others.get(each.id)))
  const changed = onlyIn(present, earlier)
  const { obstacles, byGateway, problems } = await settleRouterNodes(call, [...changed, ...onlyIn(earlier, present)])
  const clusterState = await call.node.completeClusterState(networkIdsOf(changed))
  for (const route of changed) {
    const down = routerNodeFault(clusterState, route, obstacles)?.problem ?? routeProblem(clusterState, route)
    problems.push(...(down ? [down] : []), ...(await standbyWarnings(call, clusterState, route, obstacles)))
    problems.push(...gatewayWarnings(clusterState, route, byGateway))
  }
  return problems
}

/** Warns of each of the route's nodes that sends a private destination to its default gateway. */
export function gatewayWarnings(
  clusterState: ClusterState,
  route: RouteRecord,
  byGateway: NodeAnswers["byGateway"],
): Problem[] {
  return (route.nodeIds ?? [])
    .filter((nodeId) => byGateway.get(nodeId)?.includes(route.id))
    .flatMap((nodeId) => defaultGatewayWarning(clusterState, route, nodeId))
}

/**
 * Returns the fault that keeps the node with the route's router namespace from carrying the route. If no live node has
 * that namespace, returns the fault of the route's first node that reports one.
 */
export function routerNodeFault(
  clusterState: ClusterState,
  route: RouteRecord,
  obstacles: Obstacles,
): ForwardingFault | undefined {
  const router = routerOf(clusterState, route)
  for (const nodeId of router && clusterState.alive.has(router.nodeId) ? [router.nodeId] : (route.nodeIds ?? [])) {
    const own = obstacles.get(nodeId)?.filter(({ routeId }) => routeId === route.id) ?? []
    const obstacle = own.find(({ isPartial }) => !isPartial) ?? own[0]
    if (!obstacle) continue
    const reason = `node ${clusterState.nameOf("nodes", nodeId)} ${obstacle.why}`
    return { reason, isDown: !obstacle.isPartial, problem: obstacleProblem(clusterState, route, { nodeId, obstacle }) }
  }
  return undefined
}

/** Returns warnings that say why the route's standby nodes may be unable to take the route over. */
export async function standbyWarnings(
  { node }: Pick<Call, "node">,
  clusterState: ClusterState,
  route: RouteRecord,
  obstacles: Obstacles,
): Promise<Problem[]> {
  const { nodeIds = [] } = route
  const active = routerOf(clusterState, route)?.nodeId
  if (nodeIds.length < 2 || active === undefined) return []
  const hindered = nodeIds.flatMap((nodeId) => {
    const obstacle = obstacles.get(nodeId)?.find(({ routeId, isPartial }) => routeId === route.id && !isPartial)
    return obstacle && nodeId !== active
      ? obstacleProblem(clusterState, route, { nodeId, obstacle, standsBy: true })
      : []
  })
  const isOnEtcd = (await node.cluster.info()).etcd !== undefined
  return [...hindered, majorityProblem(clusterState, route, { nodeId: active, isOnEtcd }) ?? []].flat()
}
