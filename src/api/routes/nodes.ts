/** `/api/v1/nodes`, and `/api/v1/leave`, which ends this node's membership. */
import type { LocalMember, Services } from "../../agent/services.ts"
import { nodeIsSelf } from "../../cluster/nodes/errors.ts"
import type { NodeRecord, NodeView } from "../../model/node.ts"
import { nodeView } from "../../model/views.ts"
import { reachableClusterInfo } from "../cluster-info.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { OvlError } from "../../base/errors.ts"
import { requireFeature } from "../../model/features.ts"
import type { Catalog } from "../../model/catalog.ts"
import { keyRotationViewSchema } from "../../model/tunnel/schemas.ts"
import { notFound } from "../../model/lookup.ts"

/** Longer than a rotation in which both steps time out. */
const ROTATION_WAIT_MS = 40_000
const POLL_MS = 50

/** `/api/v1/nodes/:ref/rotate-key`. */
const keyRotationRoute: Route = route({
  method: "POST",
  path: "/api/v1/nodes/:ref/rotate-key",
  operationId: "rotateNodeKey",
  summary: "Give a node a new WireGuard key; answers when the old one is out of use",
  requirement: "full",
  answer: { status: 200, schema: keyRotationViewSchema },
  change: "node rotate-key",
  async handle({ node, params, waitFor }) {
    const { catalog } = node
    const target = node.catalog.get("nodes", params.ref!)
    requireFeature(catalog, "tunnel", "node rotate-key")
    await waitFor((await node.cluster.requestKeyRotation({ id: target.id })).revision)
    const publicKey = await rotatedKey(catalog, target)
    const failed = [...catalog.nodes.values()].filter(({ id, tunnel }) => tunnel && !catalog.alive.has(id))
    return { node: target.name, publicKey, failedNodes: failed.map(({ name }) => name).sort() }
  },
})

/** Errors: node_not_found, rotation_unfinished (unavailable). */
async function rotatedKey(catalog: Catalog, { id, name, tunnel: before }: NodeRecord): Promise<string> {
  for (const end = performance.now() + ROTATION_WAIT_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    const record = catalog.nodes.get(id)
    if (record?.state !== "member") throw notFound("node", name)
    const { tunnel } = record
    if (tunnel?.rotating === false && (before?.rotating || tunnel.publicKey !== before?.publicKey))
      return tunnel.publicKey
    if (!catalog.alive.has(id)) break
  }
  throw new OvlError("rotation_unfinished", `node ${name}: the change of its key has not finished`, {
    kind: "unavailable",
    hint: `it continues when the node's daemon runs and reaches a leader; see \`ovl status\` on ${name}`,
  })
}

const { list, get, remove } = standardRoutes("nodes")

export const nodeRoutes: Route[] = [
  route({
    ...list,
    summary: "List all nodes by name",
    async handle({ node, tunnel, paths }) {
      const views = await nodeViews({ node, tunnel, paths }, node.catalog.nodes.values())
      return views.sort((a, b) => (a.name < b.name ? -1 : 1))
    },
  }),
  route({
    ...get,
    summary: "Show a node by id or name",
    async handle({ node, tunnel, paths, params }) {
      return (await nodeViews({ node, tunnel, paths }, [node.catalog.get("nodes", params.ref!)]))[0]
    },
  }),
  route({
    ...remove,
    summary: "Remove another node from the cluster: its vote and its endpoints are removed, its certificate is refused",
    async handle({ node, params, waitFor }) {
      const { id, name } = node.catalog.get("nodes", params.ref!)
      if (id === node.id) throw nodeIsSelf(name)
      const { revision } = await node.cluster.removeNode({ id, leave: false })
      await waitFor(revision)
    },
  }),
  keyRotationRoute,
  route({
    method: "POST",
    path: "/api/v1/leave",
    operationId: "leaveCluster",
    summary: "Remove this node from the cluster and its state from the kernel, and stop its daemon",
    requirement: "full",
    answer: { status: 204 },
    change: "leave",
    async handle({ leave }) {
      await leave()
    },
  }),
]

/** With the paths from this node. */
async function nodeViews(
  { node, tunnel, paths }: Pick<Services, "node" | "tunnel" | "paths">,
  records: Iterable<NodeRecord>,
): Promise<NodeView[]> {
  const leader = await knownLeader(node)
  const peers = new Map(tunnel?.view()?.peers.map((peer) => [peer.node, peer]))
  const pairs = new Map(paths.views().map((path) => [path.node, path]))
  return [...records].map((record) => {
    const path = pairs.get(record.name)
    const view = { ...nodeView(node.catalog, record, leader), ...(path && { path }) }
    const peer = peers.get(record.name)
    return view.tunnel && peer
      ? { ...view, tunnel: { ...view.tunnel, path: peer.path, relay: peer.relay, tls: peer.tls } }
      : view
  })
}

/** Null without a leader or a reachable server, so that the nodes can still be listed. */
async function knownLeader(node: LocalMember): Promise<string | null> {
  return (await reachableClusterInfo(node))?.leader ?? null
}
