/**
 * Listener for other nodes: Raft messages, calls of the store and of the cluster, and HTTP requests forwarded by
 * clients.
 */
import { credentialsOf, type Identity } from "../../agent/host/identity.ts"
import {
  type AnswerForwardedRequest,
  FORWARD_METHOD,
  FORWARD_MORE_METHOD,
  ForwardedRequestHandler,
} from "../../agent/servers/http-forwarding.ts"
import type { TlsLinkManager } from "../../agent/tunnel/tls-link-manager.ts"
import type { Audit } from "../../api/audit.ts"
import type { Log } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { Role } from "../../model/nodes/node.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import { clusterHandler } from "../../cluster/rpc/peer-handler.ts"
import type { StoreHandler } from "../../store/forwarding/handler.ts"
import { LINK_METHOD, LINK_POST_KIND } from "../../transport/links/packet-link.ts"
import type { CallContext, ClusterIdentity, PeerHandler, PeerIdentity } from "../../transport/peer.ts"
import { type RaftInbound, withRaft } from "../../transport/raft/raft-transport.ts"
import { serverStarting } from "../../transport/session/session-errors.ts"
import type { CheckedSockets } from "../../transport/tls/checked-sockets.ts"
import { listenTls, type TlsListener } from "../../transport/tls/listen-tls.ts"
import { auditPeerCalls } from "../audit/audit.ts"
import type { ForeignCallers } from "./foreign-callers.ts"
import type { ObservedAddresses } from "./observed-addresses.ts"
import { withAccessCheck } from "./peer-access.ts"
import type { ServerMesh } from "./server-mesh.ts"

/** Handlers of the listener. A starting server has only `raft`, by which it receives the store; the others follow. */
export interface PeerHandlers {
  /** The handler of Raft messages; left out if the store is in etcd. */
  raft?: RaftInbound
  store: StoreHandler | null
  cluster: LocalCluster | null
  answer: AnswerForwardedRequest | null
  /** The audit, which records the changes that other nodes request. */
  audit: Audit | null
  links?: Pick<TlsLinkManager, "accept" | "posted"> | null
}

export interface PeerListenerOptions {
  bind: { host: string; port: number }
  identity: Identity
  cluster: ClusterIdentity
  handlers: PeerHandlers
  sockets: CheckedSockets
  observed: ObservedAddresses
  foreignCallers: Pick<ForeignCallers, "called">
  mesh: Pick<ServerMesh, "serve">
  log: Log
}

/** Opens the TLS listener for other nodes. Errors: port_in_use, address_not_local. */
export function listenForPeers({
  bind,
  identity,
  cluster,
  handlers,
  sockets,
  observed,
  foreignCallers,
  mesh,
  log,
}: PeerListenerOptions): Promise<TlsListener> {
  const callHandler = handlerOf(handlers)
  const handler = mesh.serve(withLinks(handlers.raft ? withRaft(callHandler, handlers.raft) : callHandler, handlers))
  return listenTls({
    ...bind,
    credentials: credentialsOf(identity),
    sockets,
    cluster,
    handler: withAccessCheck(handler),
    isInCluster: (nodeId, role) => isInCluster(handlers, nodeId, role),
    // Ignore the address that a limited node says it dialled, because all nodes will try an observed address.
    onDialled: (address, peer) => observed.dialled(isLimited(handlers, peer) ? undefined : address, bind.port),
    advertised: () => handlers.cluster?.addressForJoins(),
    onForeignNode: (claimed, address) => foreignCallers.called(claimed, address),
    clock: systemClock,
    log,
  })
}

/**
 * Whether a node may connect. Until this server has the store, the cluster's nodes are unknown: every server with a
 * certificate of the cluster's authority is accepted, and the result for clients is `unknown`.
 */
export function isInCluster(
  { cluster }: Pick<PeerHandlers, "cluster">,
  nodeId: string,
  role: Role,
): boolean | "unknown" {
  if (cluster) return cluster.mayConnect(nodeId)
  return role === "server" ? true : "unknown"
}

function isLimited({ cluster }: PeerHandlers, { role, nodeId }: PeerIdentity): boolean {
  return role === "client" && cluster?.scopeOf(nodeId) !== null
}

function handlerOf(handlers: PeerHandlers): PeerHandler {
  let handler: PeerHandler | null = null
  const ready = (): PeerHandler => {
    const { cluster, answer, audit } = handlers
    if (cluster === null || answer === null || audit === null) throw serverStarting()
    handler ??= auditPeerCalls(withForwarding(cluster, answer), audit, () => cluster.storedClusterState())
    return handler
  }
  return {
    call: async (method, params, context) => {
      if (handlers.store?.has(method)) return handlers.store.call(method, params, context)
      return ready().call(method, params, context)
    },
    subscribe: (method, params, context, publisher) => ready().subscribe(method, params, context, publisher),
  }
}

/** Extends the handler to accept TLS links, which carry the tunnel's WireGuard packets. */
export function withLinks(handler: PeerHandler, handlers: Pick<PeerHandlers, "links">): PeerHandler {
  const links = () => {
    if (!handlers.links) throw serverStarting()
    return handlers.links
  }
  return {
    ...handler,
    subscribe: (method, params, context, publisher) =>
      method === LINK_METHOD
        ? links().accept(context, publisher)
        : handler.subscribe(method, params, context, publisher),
    posted: (kind, bytes, context) =>
      kind === LINK_POST_KIND ? links().posted(bytes, context) : handler.posted?.(kind, bytes, context),
  }
}

/** Combines the cluster's calls with the HTTP requests that other nodes forward to this server. */
export function withForwarding(cluster: LocalCluster, answer: AnswerForwardedRequest): PeerHandler {
  const handler = clusterHandler(cluster)
  const forwarded = new ForwardedRequestHandler(answer, (nodeId) => cluster.scopeOf(nodeId)?.tenants)
  const isInCluster = ({ peer }: CallContext) => peer !== null && cluster.isInCluster(peer.nodeId)
  return {
    ...handler,
    call: (method, params, context) =>
      method === FORWARD_MORE_METHOD && isInCluster(context)
        ? forwarded.more(params, context)
        : handler.call(method, params, context),
    subscribe: (method, params, context, publisher) =>
      method === FORWARD_METHOD && isInCluster(context)
        ? forwarded.subscribe(params, context, publisher)
        : handler.subscribe(method, params, context, publisher),
  }
}
