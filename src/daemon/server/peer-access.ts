/**
 * Everything that a peer can ask of a server's listener, with what it requires. Anything else is refused before it
 * reaches a handler. `src/cluster/rpc/access.ts` then tells the members apart for the calls of `METHODS`.
 */
import { FORWARD_METHOD, FORWARD_MORE_METHOD } from "../../agent/servers/http-forwarding.ts"
import { TENANTS_IN_USE } from "../../cluster/nodes/node-access.ts"
import { FOLLOW_METHOD, METHODS, type MethodName, wireName } from "../../cluster/rpc/methods.ts"
import { certificateMissing, nodeTooOld, unknownMethod, versionOf } from "../../cluster/rpc/peer-handler.ts"
import type { Requirement } from "../../cluster/rpc/schemas.ts"
import { knowsFeature } from "../../model/features.ts"
import { STORE_METHODS } from "../../store/forwarding/codec.ts"
import { LINK_METHOD, LINK_POST_KIND } from "../../transport/links/packet-link.ts"
import type { CallContext, PeerHandler } from "../../transport/peer.ts"
import { serverOf } from "../../transport/raft/open-raft-transport.ts"
import { RAFT_PIECE_METHOD, RAFT_POST_KIND } from "../../transport/raft/raft-transport.ts"
import { STREAM_METHOD, STREAM_POST_KIND } from "../../transport/session/stream-wire.ts"
import { EXCHANGE_METHOD } from "./server-exchange.ts"
import { CALLBACKS_METHOD } from "./server-relay.ts"

type Row = readonly [string | number, Requirement]

export const PEER_ACCESS = {
  call: new Map<Row[0], Requirement>([
    ...(Object.keys(METHODS) as MethodName[]).map((name): Row => [wireName(name), METHODS[name].requires]),
    ...Object.values(STORE_METHODS).map((name): Row => [name, "server"]),
    [RAFT_PIECE_METHOD, "server"],
    [EXCHANGE_METHOD, "server"],
    [FORWARD_MORE_METHOD, "member"],
  ]),
  subscribe: new Map<Row[0], Requirement>([
    // Reduced to the node's tenants by `TenantFilter`.
    [FOLLOW_METHOD, "member"],
    // The API answers with the node's tenants as those of the caller.
    [FORWARD_METHOD, "member"],
    // Carries WireGuard, to the tunnel's port only.
    [LINK_METHOD, "member"],
    [CALLBACKS_METHOD, "server"],
    [STREAM_METHOD, "server"],
  ]),
  posted: new Map<Row[0], Requirement>([
    [RAFT_POST_KIND, "server"],
    [STREAM_POST_KIND, "server"],
    [LINK_POST_KIND, "member"],
  ]),
}

/**
 * While `usesTenants`, a peer of an older version gets nothing: it would mix the tenants, and as the leader treat a
 * limited node as an administrator. Errors: method_unknown (not_found), forbidden, server_only (forbidden), nodes_too_old.
 */
export function withAccessCheck(handler: PeerHandler, usesTenants: () => boolean): PeerHandler {
  const check = (kind: keyof typeof PEER_ACCESS, name: Row[0], context: CallContext) => {
    const requires = PEER_ACCESS[kind].get(name)
    if (requires === undefined) throw unknownMethod(String(name))
    if (requires === "nothing") return
    if (context.peer === null) throw certificateMissing()
    if (requires === "server") serverOf(context)
    if (!knowsFeature(versionOf(context), "tenants") && usesTenants()) throw nodeTooOld(context.peer, TENANTS_IN_USE)
  }
  return {
    ...handler,
    call: async (method, params, context) => {
      check("call", method, context)
      return handler.call(method, params, context)
    },
    subscribe: (method, params, context, publisher) => {
      check("subscribe", method, context)
      handler.subscribe(method, params, context, publisher)
    },
    posted: (kind, bytes, context) => {
      check("posted", kind, context)
      handler.posted?.(kind, bytes, context)
    },
  }
}
