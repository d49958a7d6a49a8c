/** `/api/v1/nodes`, and `/api/v1/leave`, which removes this node from the cluster. */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { sortedBy } from "../../base/sort.ts"
import { nodeIsSelf } from "../../cluster/nodes/errors.ts"
import {
  type NodeRecord,
  nodeDrainedSchema,
  nodeUpdatedSchema,
  nodeUpdateSchema,
  type NodeView,
} from "../../model/nodes/node.ts"
import { serviceView } from "../../model/services/members.ts"
import { ALL_TENANTS, DEFAULT_TENANT, withTenantsAmong } from "../../model/tenants/tenant.ts"
import { nodeView } from "../../model/views.ts"
import { reachableClusterInfo } from "../cluster-info.ts"
import { type ApiRoute, type RouteCall, route } from "../route.ts"
import { demote } from "./demotion.ts"
import { checkPromotion, promote } from "./promotion.ts"
import { nodeRemoval } from "./removal-lists.ts"
import { removalSchema } from "../../model/removal.ts"
import { networkIdsOf, standardRoutes } from "./resource.ts"
import { lastMemberWarning } from "./services.ts"
import { settle, settleRemoval, withProblems } from "./settle.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { WORKLOADS_END_WAIT_MS } from "../../base/limits.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { keyRotationViewSchema } from "../../model/tunnel/schemas.ts"
import { notFound } from "../../model/lookup.ts"
import { unboundWarnings } from "../../model/routing/view.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** How long a request waits for a node's new WireGuard key. It outlasts a key rotation in which both steps time out. */
const ROTATION_WAIT_MS = 40_000
const POLL_MS = 50

const keyRotationRoute: ApiRoute = route({
  method: "POST",
  path: "/api/v1/nodes/:ref/rotate-key",
  operationId: "rotateNodeKey",
  summary: "Give a node a new WireGuard key; answers when the old one is out of use",
  requirement: "full",
  answer: { status: 200, schema: keyRotationViewSchema },
  change: "node rotate-key",
  tenancy: "unrelated",
  async handle({ node, params, waitFor }) {
    const { clusterState } = node
    const target = node.clusterState.get("nodes", params.ref!)
    await waitFor((await node.cluster.requestKeyRotation({ id: target.id })).revision)
    const publicKey = await rotatedKey(clusterState, target)
    const failed = [...clusterState.nodes.values()].filter(({ id, tunnel }) => tunnel && !clusterState.alive.has(id))
    return { node: target.name, publicKey, failedNodes: failed.map(({ name }) => name).sort() }
  },
})

/**
 * Waits until the node's key rotation has ended, and returns the new public key. Errors: node_not_found,
 * rotation_unfinished (unavailable).
 */
async function rotatedKey(clusterState: ClusterState, { id, name, tunnel: before }: NodeRecord): Promise<string> {
  for (const end = performance.now() + ROTATION_WAIT_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    const record = clusterState.nodes.get(id)
    if (record?.state !== "member") throw notFound("node", name)
    const { tunnel } = record
    if (tunnel?.rotating === false && (before?.rotating || tunnel.publicKey !== before?.publicKey))
      return tunnel.publicKey
    if (!clusterState.alive.has(id)) break
  }
  throw new OvlError("rotation_unfinished", `node ${name}: the change of its key has not finished`, {
    hint: `it continues when the node's daemon runs and reaches a leader; see \`ovl status\` on ${name}`,
  })
}

const UNCONFIRMED_HINT =
  "the change is stored, but these nodes may still work with the former access and have the records of other tenants; see `ovl status` there, then repeat the command"

const updateRoute: ApiRoute = route({
  method: "POST",
  path: "/api/v1/nodes/:ref/update",
  operationId: "updateNode",
  summary:
    "Limit a client to tenants and remove its endpoints of other tenants, make it an administrator, make it a server, or make a server a client; a change of role that has not ended is answered with the warning promotion_unfinished or demotion_unfinished",
  requirement: "full",
  body: nodeUpdateSchema,
  answer: { status: 200, schema: nodeUpdatedSchema },
  change: "node update",
  tenancy: "scoped",
  spansTenants: true,
  object: ({ params, body }) =>
    [params.ref, body.access, ...(body.tenants ?? []), body.role && `--role ${body.role}`].filter(Boolean).join(" "),
  async handle({ body, ...call }) {
    const { node, params } = call
    const target = node.clusterState.get("nodes", params.ref!)
    const named = call.tenant === ALL_TENANTS ? undefined : call.tenant
    if (body.access !== "limited" && named !== undefined) throw administratorOfTenant(named)
    const tenants = body.access === "limited" ? (body.tenants ?? [named ?? DEFAULT_TENANT]) : null
    if (body.role === "server") checkPromotion(call, body.access ? { ...target, tenants: undefined } : target)
    const { removedEndpoints = 0, problems = [] } = body.access ? await changeAccess(call, target, tenants) : {}
    if (body.role)
      problems.push(...(await (body.role === "server" ? promote : demote)(call, target, body.allowUnreachable)))
    const record = node.clusterState.get("nodes", target.id)
    // A demoted server does not receive its own new record.
    const [view] = await nodeViews(call, [
      body.role === "client" ? { ...record, role: body.role, voter: false } : record,
    ])
    return withProblems({ ...view!, removedEndpoints }, problems)
  },
})

/** Limits the node to these tenants, or makes it an administrator if `tenants` is null. */
async function changeAccess(
  call: Pick<RouteCall, "node" | "requests" | "waitFor">,
  { id, name, tenants: former }: NodeRecord,
  tenants: string[] | null,
) {
  const { node } = call
  // A client may not limit itself to tenants, because it could then not wait for the other nodes to confirm the
  // change. If the client is limited already, the server refuses the request.
  if (tenants && !former && id === node.id && node.role === "client") throw nodeIsSelf(name, "limit")
  const { revision, removedEndpoints } = await node.cluster.setNodeAccess({ id, tenants, by: node.id })
  const ifUnconfirmed = tenants ? UNCONFIRMED_HINT : undefined
  const change = { what: `node ${name}`, revision, networkIds: null, ifUnconfirmed }
  const problems = await settle(call, change).catch(async (error) => {
    // A node that cannot write confirms nothing, and only its answer about the erasure names the reason.
    if (tenants && asOvlError(error).code === "nodes_lagging") await awaitErasure(call, id, name)
    throw error
  })
  if (tenants) problems.push(...(await awaitErasure(call, id, name)))
  return { removedEndpoints, problems }
}

function administratorOfTenant(tenant: string): OvlError {
  return new OvlError("query_invalid", `query refused: tenant: an administrator has all tenants, not only ${tenant}`, {
    hint: 'leave the tenant out, or send "access": "limited"',
  })
}

/**
 * Waits until a node that was just limited to tenants has erased the records of other tenants. Returns a warning if the
 * node is down, or if it lacks WireGuard and so cannot reach other nodes.
 * Errors: records_not_erased (unavailable).
 */
async function awaitErasure(
  { node, requests }: Pick<RouteCall, "node" | "requests">,
  id: string,
  name: string,
): Promise<Problem[]> {
  const result = (await requests.call([id], "erase", null, { timeoutMs: WORKLOADS_END_WAIT_MS })).get(id)!
  if ("answer" in result && result.answer.failure === null) return result.answer.hasWireguard ? [] : [cutOff(name)]
  const { failure: why } = "answer" in result ? result.answer : result
  if (node.clusterState.alive.has(id))
    throw new OvlError("records_not_erased", `node ${name}: has not erased the records of other tenants: ${why}`, {
      hint: `the change is stored; see \`ovl status\` on ${name}, then repeat the command`,
    })
  const message = `node ${name} is down: it still has the records and workloads of other tenants that it had`
  const hint = "it erases them when its daemon reaches a server; if it never will, wipe its disk"
  return [newProblem("records_not_erased", { message, hint })]
}

function cutOff(name: string): Problem {
  const message = `node ${name} has no WireGuard: as a limited node, its workloads reach no other node`
  return newProblem("wireguard_missing", { message, hint: `see \`ovl status\` on ${name}` })
}

const drainRoute: ApiRoute = route({
  method: "POST",
  path: "/api/v1/nodes/:ref/drain",
  operationId: "drainNode",
  summary: "Stop new connections to all service members on a node, or with undo resume them; open connections stay",
  requirement: "full",
  body: z.strictObject({ undo: z.boolean().optional() }),
  answer: { status: 200, schema: nodeDrainedSchema },
  change: "node drain",
  spansTenants: true,
  object: ({ params, body }) => `${params.ref}${body.undo ? " --undo" : ""}`,
  async handle({ body: { undo }, ...call }) {
    const { node, params } = call
    const { id, name } = node.clusterState.get("nodes", params.ref!)
    const { revision } = await node.cluster.drainNode({ id, draining: !undo })
    const ifUnconfirmed = undo ? undefined : "the node stays drained; see `ovl status` there, then repeat the command"
    const problems = await settle(call, { what: `node ${name}`, revision, networkIds: null, ifUnconfirmed })
    if (!undo) problems.push(...(await emptiedServices(node, name)))
    const [view] = await nodeViews(call, [node.clusterState.get("nodes", id)])
    return withProblems(view!, problems)
  },
})

async function emptiedServices(node: LocalNode, name: string): Promise<Problem[]> {
  const services = [...node.clusterState.records("services").values()]
  const clusterState = await node.completeClusterState(networkIdsOf(services))
  return services
    .map((service) => serviceView(clusterState, service, node.findings))
    .filter(({ members }) => members.some((member) => member.node === name))
    .flatMap((view) => lastMemberWarning(view, `ovl node drain ${name} --undo`))
}

/** Waits until all nodes have applied the removal of a node. Returns warnings that name the nodes that have not. */
export function settleNodeRemoval(
  call: Pick<RouteCall, "node" | "waitFor">,
  name: string,
  revision: number,
): Promise<Problem[]> {
  return settleRemoval(call, { what: `node ${name}`, revision, risk: `those that run may still accept ${name}` })
}

const { list, get, remove } = standardRoutes("nodes")

export const nodeRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List all nodes by name",
    async handle(call) {
      const views = await nodeViews(call, call.node.clusterState.nodes.values())
      return sortedBy(views, ({ name }) => name)
    },
  }),
  route({
    ...get,
    summary: "Show a node by id or name",
    async handle(call) {
      return (await nodeViews(call, [call.node.clusterState.get("nodes", call.params.ref!)]))[0]
    },
  }),
  route({
    ...remove,
    summary: "Remove another node from the cluster: its vote and its endpoints are removed, its certificate is refused",
    answer: { status: 204, mayWarn: true },
    async handle(call) {
      const { node, params } = call
      const { id, name } = node.clusterState.get("nodes", params.ref!)
      if (id === node.id) throw nodeIsSelf(name)
      const { revision } = await node.cluster.removeNode({ id, leave: false })
      const lags = await settleNodeRemoval(call, name, revision)
      const routes = [...node.clusterState.records("routes").values()].filter(({ nodeIds }) => nodeIds?.includes(id))
      return [...lags, ...unboundWarnings(node.clusterState, routes)]
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/nodes/:ref/removal",
    operationId: "previewNodeRemoval",
    summary: "What removing the node would remove with it; changes nothing",
    requirement: remove.requirement,
    tenancy: "cluster",
    spansTenants: true,
    answer: { status: 200, schema: removalSchema },
    handle: ({ node, params }) => nodeRemoval(node, params.ref!),
  }),
  updateRoute,
  drainRoute,
  keyRotationRoute,
  route({
    method: "POST",
    path: "/api/v1/leave",
    operationId: "leaveCluster",
    summary: "Remove this node from the cluster and its state from the kernel, and stop its daemon",
    requirement: "full",
    answer: { status: 204, mayWarn: "on request" },
    change: "leave",
    handle: ({ leave }) => leave(),
  }),
]

/** Returns the API views of the nodes, each with the network path from this node to that node. */
async function nodeViews(
  { node, tunnel, paths, caller }: Pick<RouteCall, "node" | "tunnel" | "paths" | "caller">,
  records: Iterable<NodeRecord>,
): Promise<NodeView[]> {
  // The nodes are listed even without a leader or a reachable server.
  const leader = (await reachableClusterInfo(node))?.leader ?? null
  const peers = new Map(tunnel?.view()?.peers.map((peer) => [peer.node, peer]))
  const pairs = new Map(paths.views().map((path) => [path.node, path]))
  return [...records].map((record) => {
    const path = pairs.get(record.name)
    const isInDoubt = record.state === "member" && node.findings?.mayBeOutdated({ nodeId: record.id })
    const view = {
      ...nodeView(node.clusterState, withTenantsAmong(record, caller.tenants), leader),
      ...(path && { path }),
      ...(caller.tenants === null && record.joinToken && { joinToken: record.joinToken }),
      ...(isInDoubt && { unverified: true }),
    }
    const peer = peers.get(record.name)
    return view.tunnel && peer
      ? { ...view, tunnel: { ...view.tunnel, path: peer.path, relay: peer.relay, tls: peer.tls } }
      : view
  })
}
