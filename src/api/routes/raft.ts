/**
 * `/api/v1/raft`: the servers and their replication state, leadership transfer, removal of a server, and recovery after
 * the loss of the majority.
 */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { recordedAddresses } from "../../agent/servers/server-directory.ts"
import { OvlError } from "../../base/errors.ts"
import { type RaftView, raftViewSchema, recoveryPreviewSchema } from "../../model/store/raft.ts"
import { nodeIsSelf } from "../../cluster/nodes/errors.ts"
import { nullIfUnavailable } from "../cluster-info.ts"
import { type ApiRoute, route } from "../route.ts"
import { settleNodeRemoval } from "./nodes.ts"
import { notFound } from "../../model/lookup.ts"

export const raftRoutes: ApiRoute[] = [
  route({
    method: "GET",
    path: "/api/v1/raft",
    operationId: "getRaft",
    summary: "List the servers as their leader sees them; without a leader, as this server does",
    requirement: "readAll",
    answer: { status: 200, schema: raftViewSchema },
    handle: async ({ node }) => withOtherAddresses(node, await knownServers(node)),
  }),
  route({
    method: "POST",
    path: "/api/v1/raft/transfer",
    operationId: "transferLeadership",
    summary: "Transfer leadership to a server by id or name, or to the most up-to-date one",
    requirement: "full",
    body: z.strictObject({ node: z.string().optional() }),
    answer: { status: 200, schema: z.object({ leader: z.string() }) },
    change: "raft transfer",
    needsNoStateFile: true,
    tenancy: "unrelated",
    object: ({ body, result }) => body.node ?? (result as { leader: string } | null)?.leader ?? "",
    async handle({ node, body }) {
      const wanted = body.node === undefined ? null : node.clusterState.get("nodes", body.node).id
      const { leader } = await node.cluster.transferLeader({ nodeId: wanted })
      return { leader: node.clusterState.nameOf("nodes", leader) }
    },
  }),
  route({
    method: "DELETE",
    path: "/api/v1/raft/servers/:ref",
    operationId: "removeServer",
    summary: "Remove a server from the cluster, with its vote and its endpoints",
    requirement: "full",
    answer: { status: 204, mayWarn: true },
    change: "raft rm",
    needsNoStateFile: true,
    async handle(call) {
      const { node, params } = call
      const reference = params.ref!
      const known = node.clusterState.find("nodes", reference)
      if (known?.id === node.id) throw nodeIsSelf(known.name)
      // A server without a node record stays in Raft's configuration until the leader has removed it.
      const id = known?.id ?? (await knownServers(node)).servers.find((server) => server.id === reference)?.id
      if (id === undefined) throw notFound("node", reference)
      const { revision } = await node.cluster.removeServer({ id })
      return settleNodeRemoval(call, known?.name ?? id, revision)
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/raft/recover",
    operationId: "recoverCluster",
    summary: "Preview of continuing with this server alone; with confirm, do it",
    requirement: "socket",
    body: z.strictObject({ confirm: z.boolean().optional() }),
    answer: { status: 200, schema: recoveryPreviewSchema },
    change: "raft recover",
    object: ({ body }) => (body.confirm ? "" : null),
    async handle({ node, body }) {
      const { server } = node
      if (server) return body.confirm ? server.recover() : server.recoveryPreview()
      throw new OvlError("not_a_server", `cannot recover: ${node.name} is a client and has no copy of the store`, {
        kind: "conflict",
        hint: "run the command on a remaining server",
      })
    },
  }),
]

function withOtherAddresses({ clusterState }: LocalNode, view: RaftView): RaftView {
  const servers = view.servers.map((server) => {
    const record = clusterState.nodes.get(server.id)
    const addresses = record?.peerAddress ? recordedAddresses(record) : []
    const otherAddresses = addresses.filter((address) => address !== server.address)
    return otherAddresses.length > 0 ? { ...server, otherAddresses } : server
  })
  return { ...view, servers }
}

async function knownServers({ cluster, server }: LocalNode): Promise<RaftView> {
  if (!server) return cluster.raft()
  // Without a known leader, a server answers from its own view, because a call to the leader would only time out.
  const ofLeader = server.status().leader === null ? null : await cluster.raft().catch(nullIfUnavailable)
  return ofLeader ?? server.view()
}
