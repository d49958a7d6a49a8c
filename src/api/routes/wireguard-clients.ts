/** WireGuard clients in the API: their settings and last handshakes in views, and their end from another node. */
import type { NodeApi } from "../../agent/node-api.ts"
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord, EndpointView } from "../../model/endpoints/endpoint.ts"
import { clientView } from "../../model/wireguard/client-view.ts"
import type { RouteCall } from "../route.ts"
import { limitedNode } from "../../cluster/nodes/errors.ts"
import { unconfirmedDetach } from "../../model/wireguard/client-access.ts"

/**
 * How long a node may take to report handshakes. It is short, so that a node that has just failed delays no list for
 * long.
 */
const HANDSHAKES_TIMEOUT_MS = 2_000
const NODES_AT_ONCE_MAX = 8
/** How long a detach waits until the client's node has confirmed it. */
const CONFIRMATION_WAIT_MS = 5_000
const POLL_MS = 20

interface Caller extends Pick<NodeApi, "requests"> {
  share: string
}

export async function withClients(
  caller: Caller,
  clusterState: ClusterState,
  views: EndpointView[],
): Promise<EndpointView[]> {
  const clients = views.flatMap(({ id, owner }) => (owner?.server && clusterState.endpoints.get(id)) || [])
  if (clients.length === 0) return views
  const byNode = [...Map.groupBy(clients, ({ nodeId }) => nodeId)]
  const times = new Map<string, number>()
  // Each node gets a request of its own, because a request to a limited node is refused if it names an endpoint of
  // another tenant.
  const askNode = async ([nodeId, own]: (typeof byNode)[number]) => {
    const ids = own.map(({ id }) => id)
    const options = { timeoutMs: HANDSHAKES_TIMEOUT_MS, share: caller.share }
    const result = (await caller.requests.call([nodeId], "handshakes", ids, options)).get(nodeId)!
    for (const id of ids) if ("answer" in result && id in result.answer) times.set(id, result.answer[id]!)
  }
  for (let start = 0; start < byNode.length; start += NODES_AT_ONCE_MAX)
    await Promise.all(byNode.slice(start, start + NODES_AT_ONCE_MAX).map(askNode))
  const settings = new Map(clients.map((endpoint) => [endpoint.id, clientView(clusterState, endpoint)]))
  return views.map((view) => {
    const wireguard = settings.get(view.id)
    const time = times.get(view.id)
    const handshake = time !== undefined && { lastHandshake: time === 0 ? null : new Date(time).toISOString() }
    return wireguard ? { ...view, wireguard: { ...wireguard, ...handshake } } : view
  })
}

/**
 * Ends a client of another node, and waits until that node confirms it. Errors: node_limited; wireguard_still_served,
 * after which the client stays detached in the cluster.
 */
export async function detachRemoteClient(
  { node, endpoints, waitFor }: Pick<RouteCall, "node" | "endpoints" | "waitFor">,
  client: EndpointRecord,
): Promise<void> {
  const { clusterState } = node
  const { id, name, nodeId } = client
  const owner = clusterState.nameOf("nodes", nodeId)
  if (clusterState.nodes.get(node.id)?.tenants) throw limitedNode(node.name, `detach a client of node ${owner}`)
  const { revision, lacksTakeover } = await node.cluster.revokeClient({ id, by: node.id })
  await waitFor(revision)
  const end = performance.now() + CONFIRMATION_WAIT_MS
  await endpoints.awaitOtherNodes([client], revision)
  while (!lacksTakeover && clusterState.alive.has(nodeId)) {
    // The node acknowledges the takeover when its kernel and its disk no longer have the client.
    if (!clusterState.records("takeovers").has(id)) return
    if (performance.now() >= end) break
    await Bun.sleep(POLL_MS)
  }
  const { message, hint } = unconfirmedDetach(name, owner)
  throw new OvlError("wireguard_still_served", message, { hint })
}

export function endedDuringAttach({ name }: EndpointRecord): OvlError {
  return new OvlError("endpoint_not_found", `WireGuard client ${name}: expired or detached during the attach`, {
    hint: "attach it again, with a longer --ttl if it had one",
  })
}
