/** `/api/v1/nodes`, and `/api/v1/leave`, which ends this node's membership. */
import * as z from "zod"
import type { LocalMember, Services } from "../../agent/services.ts"
import { nodeIsSelf } from "../../cluster/nodes/errors.ts"
import { type NodeRecord, type NodeView, nodeViewSchema } from "../../model/node.ts"
import { nodeView } from "../../model/views.ts"
import { reachableClusterInfo } from "../cluster-info.ts"
import { findNode } from "./find.ts"
import { type Route, route } from "../route.ts"
import { keyRotationRoute } from "./key-rotation.ts"

export const nodeRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/nodes",
    operationId: "listNodes",
    summary: "List all nodes by name",
    requirement: "read",
    answer: { status: 200, schema: z.array(nodeViewSchema) },
    async handle({ node, tunnel }) {
      const views = await nodeViews({ node, tunnel }, node.catalog.nodes.values())
      return views.sort((a, b) => (a.name < b.name ? -1 : 1))
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/nodes/:ref",
    operationId: "getNode",
    summary: "Show a node by id or name",
    requirement: "read",
    answer: { status: 200, schema: nodeViewSchema },
    async handle({ node, tunnel, params }) {
      return (await nodeViews({ node, tunnel }, [findNode(node, params.ref!)]))[0]
    },
  }),
  route({
    method: "DELETE",
    path: "/api/v1/nodes/:ref",
    operationId: "removeNode",
    summary: "Remove another node from the cluster: its vote and its endpoints are removed, its certificate is refused",
    requirement: "full",
    answer: { status: 204 },
    change: "node rm",
    async handle({ node, params, waitFor }) {
      const { id, name } = findNode(node, params.ref!)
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

/** With the path of the tunnel from this node. */
async function nodeViews(
  { node, tunnel }: Pick<Services, "node" | "tunnel">,
  records: Iterable<NodeRecord>,
): Promise<NodeView[]> {
  const leader = await knownLeader(node)
  const peers = new Map(tunnel?.view()?.peers.map((peer) => [peer.node, peer]))
  return [...records].map((record) => {
    const view = nodeView(node.catalog, record, leader)
    const peer = peers.get(record.name)
    return view.tunnel && peer ? { ...view, tunnel: { ...view.tunnel, path: peer.path, relay: peer.relay } } : view
  })
}

/** Null without a leader or a reachable server, so that the nodes can still be listed. */
async function knownLeader(node: LocalMember): Promise<string | null> {
  return (await reachableClusterInfo(node))?.leader ?? null
}
