/**
 * Everything that a peer can ask of a server's listener, with the access that each request requires. Anything else is
 * refused before it reaches a handler. For the calls of `METHODS`, `src/cluster/rpc/access.ts` then checks what the
 * particular node may do.
 */
import { FORWARD_METHOD, FORWARD_MORE_METHOD } from "../../agent/servers/http-forwarding.ts"
import { FOLLOW_METHOD, METHODS, type MethodName, wireName } from "../../cluster/rpc/methods.ts"
import { certificateMissing, unknownMethod } from "../../cluster/rpc/peer-handler.ts"
import type { Requirement } from "../../cluster/rpc/schemas.ts"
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
    [FORWARD_MORE_METHOD, "node"],
  ]),
  subscribe: new Map<Row[0], Requirement>([
    // Any node may follow the change stream, because `TenantFilter` reduces the stream to the node's tenants.
    [FOLLOW_METHOD, "node"],
    // Any node may forward HTTP requests, because the API limits them to the node's tenants.
    [FORWARD_METHOD, "node"],
    // Any node may open a link, because a link carries only WireGuard packets, and only to the tunnel's port.
    [LINK_METHOD, "node"],
    [CALLBACKS_METHOD, "server"],
    [STREAM_METHOD, "server"],
  ]),
  posted: new Map<Row[0], Requirement>([
    [RAFT_POST_KIND, "server"],
    [STREAM_POST_KIND, "server"],
    [LINK_POST_KIND, "node"],
  ]),
}

/**
 * Wraps the handler so that each request is checked against `PEER_ACCESS`. Errors: method_unknown (not_found),
 * forbidden, server_only (forbidden).
 */
export function withAccessCheck(handler: PeerHandler): PeerHandler {
  const check = (kind: keyof typeof PEER_ACCESS, name: Row[0], context: CallContext) => {
    const requires = PEER_ACCESS[kind].get(name)
    if (requires === undefined) throw unknownMethod(String(name))
    if (requires === "nothing") return
    if (context.peer === null) throw certificateMissing()
    if (requires === "server") serverOf(context)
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
