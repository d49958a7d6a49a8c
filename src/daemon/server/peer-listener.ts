/** Listener for other nodes: Raft messages, calls of the store and of the cluster, and HTTP requests forwarded by clients. */
import { clusterIdentity, credentialsOf, type Identity } from "../../agent/host/identity.ts"
import {
  type AnswerForwardedRequest,
  FORWARD_METHOD,
  FORWARD_MORE_METHOD,
  ForwardedRequestHandler,
} from "../../agent/servers/http-forwarding.ts"
import type { TlsLinkManager } from "../../agent/tunnel/tls-link-manager.ts"
import type { Audit } from "../../api/audit.ts"
import type { Log } from "../../base/log.ts"
import { systemClock } from "../../linux/system-clock.ts"
import type { Role } from "../../model/node.ts"
import type { LocalCluster } from "../../cluster/local-cluster.ts"
import { clusterHandler } from "../../cluster/rpc/peer-handler.ts"
import type { StoreHandler } from "../../store/forwarding/handler.ts"
import { LINK_METHOD, LINK_POST_KIND } from "../../transport/links/packet-link.ts"
import type { CallContext, PeerHandler, PeerIdentity } from "../../transport/peer.ts"
import { type RaftInbound, withRaft } from "../../transport/raft/raft-transport.ts"
import { serverStarting } from "../../transport/session/session-errors.ts"
import type { CheckedSockets } from "../../transport/tls/checked-sockets.ts"
import { listenTls, type TlsListener } from "../../transport/tls/listen-tls.ts"
import { auditPeerCalls } from "../audit/audit.ts"
import type { ObservedAddresses } from "./observed-addresses.ts"
import { withAccessCheck } from "./peer-access.ts"
import type { ServerMesh } from "./server-mesh.ts"

/** Handlers of the listener. A starting server has only `raft`, by which it receives the store; the others follow. */
export interface PeerHandlers {
  /** Left out where the store is in etcd. */
  raft?: RaftInbound
  store: StoreHandler | null
  cluster: LocalCluster | null
  answer: AnswerForwardedRequest | null
  /** Records changes requested by other nodes. */
  audit: Audit | null
  links?: Pick<TlsLinkManager, "accept" | "posted">
}

export interface PeerListenerOptions {
  bind: { host: string; port: number }
  identity: Identity
  handlers: PeerHandlers
  sockets: CheckedSockets
  observed: ObservedAddresses
  mesh: Pick<ServerMesh, "serve">
  log: Log
}

/** Errors: port_in_use, address_not_local. */
export function listenForPeers({
  bind,
  identity,
  handlers,
  sockets,
  observed,
  mesh,
  log,
}: PeerListenerOptions): Promise<TlsListener> {
  const ofCluster = handlerOf(handlers)
  const handler = mesh.serve(withLinks(handlers.raft ? withRaft(ofCluster, handlers.raft) : ofCluster, handlers))
  return listenTls({
    ...bind,
    credentials: credentialsOf(identity),
    sockets,
    cluster: clusterIdentity(identity),
    handler: withAccessCheck(handler, () => handlers.cluster?.usesTenants() ?? false),
    isMember: (nodeId, role) => isMember(handlers, nodeId, role),
    // All nodes try an observed address, so a limited node does not name one.
    onDialled: (address, peer) => observed.dialled(isLimited(handlers, peer) ? undefined : address, bind.port),
    clock: systemClock,
    log,
  })
}

/** Without a store the members are unknown: all servers with a certificate of the cluster's authority are accepted. */
export function isMember({ cluster }: Pick<PeerHandlers, "cluster">, nodeId: string, role: Role): boolean | "unknown" {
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
    handler ??= auditPeerCalls(withForwarding(cluster, answer), audit, () => cluster.storedCatalog())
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

/** Adds the TLS links of the tunnel. */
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

/** Combines the cluster's calls with the HTTP requests that members forward to this server. */
export function withForwarding(cluster: LocalCluster, answer: AnswerForwardedRequest): PeerHandler {
  const handler = clusterHandler(cluster)
  const forwarded = new ForwardedRequestHandler(answer, (nodeId) => cluster.scopeOf(nodeId)?.tenants)
  const isMember = ({ peer }: CallContext) => peer !== null && cluster.isMember(peer.nodeId)
  return {
    ...handler,
    call: (method, params, context) =>
      method === FORWARD_MORE_METHOD && isMember(context)
        ? forwarded.more(params, context)
        : handler.call(method, params, context),
    subscribe: (method, params, context, publisher) =>
      method === FORWARD_METHOD && isMember(context)
        ? forwarded.subscribe(params, context, publisher)
        : handler.subscribe(method, params, context, publisher),
  }
}
