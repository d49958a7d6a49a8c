/**
 * Answers the calls `store/...` of other servers on the leader. Only servers may make them, because they can change
 * every key.
 */
import * as z from "zod"
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { CallContext } from "../../transport/peer.ts"
import {
  decodeKv,
  decodeTransaction,
  encodeKvResult,
  encodeTransactionResult,
  malformed,
  STORE_METHODS,
} from "./codec.ts"
import { notLeader } from "../errors.ts"
import { LargeResults } from "./large-results.ts"
import { Restores } from "./restore.ts"
import type { Store } from "../store.ts"

export interface StoreHandlerOptions {
  /** The local store. It must not be a forwarding store, so that a request is forwarded only once. */
  local: Store
  /** Whether the node belongs to the cluster. */
  isInCluster: (nodeId: string) => boolean
  clock: Clock
}

export interface StoreHandler {
  /** Whether this handler knows the method. */
  has(method: string): boolean
  /**
   * Handles one call of another server. Errors: `forbidden` if the caller is not a server, `not_leader` (unavailable),
   * `call_malformed` (invalid), and those of the store.
   */
  call(method: string, params: unknown, context: CallContext): Promise<unknown>
}

type Handle = (params: unknown, peerId: string) => Promise<unknown>

export function storeHandler({ local, isInCluster, clock }: StoreHandlerOptions): StoreHandler {
  const handlers = handlersOf(local, new Restores(local, clock), new LargeResults(clock))
  return {
    has: (method) => handlers.has(method),
    call: async (method, params, { peer }) => {
      if (peer?.role !== "server" || !isInCluster(peer.nodeId)) throw forbidden(peer?.name ?? "without a certificate")
      // A server that has lost the leadership still has the results of its writes.
      if (!local.status().leader && method !== STORE_METHODS.resultPiece) throw notLeader()
      const handle = handlers.get(method)
      if (!handle) throw malformed(`unknown method ${method}`)
      return handle(params, peer.nodeId)
    },
  }
}

// The schemas check the structure only; the engine validates the values.
const byId = z.strictObject({ id: z.string() })
const sessionSpec = byId.extend({
  name: z.string(),
  node: z.string(),
  behavior: z.enum(["release", "delete"]),
  lockDelayMs: z.number(),
  ttl: z.string(),
  ttlMs: z.number(),
  checks: z.array(z.string()),
  serviceChecks: z.array(z.string()).optional(),
  tenant: z.string().optional(),
  share: z.int().optional(),
})
const restoreStart = z.strictObject({
  id: z.string().max(64),
  scope: z.strictObject({ areas: z.array(z.string()), except: z.array(z.string()).optional() }),
})
const restorePiece = byId.extend({ bytes: z.instanceof(Uint8Array) })

function handlersOf(local: Store, restores: Restores, results: LargeResults): Map<string, Handle> {
  const small = <T>(method: string, schema: z.ZodType<T>, act: (params: T, peerId: string) => unknown) => {
    const handle: Handle = async (params, peerId) => {
      const value = (await act(parse(schema, params), peerId)) ?? null
      return { value, revision: local.revision }
    }
    return [method, handle] as const
  }
  const key = (peerId: string, id: string) => `${peerId}/${id}`
  const kv = async (bytes: unknown) => {
    const { verbs, options } = decodeKv(bytes)
    return encodeKvResult(await local.kv(verbs, options))
  }
  const m = STORE_METHODS
  return new Map<string, Handle>([
    [m.transact, async (bytes) => encodeTransactionResult(await local.transact(decodeTransaction(bytes)))],
    [m.kv, kv],
    [m.kvInPieces, async (bytes) => results.begin(await kv(bytes))],
    [m.resultPiece, async (params) => results.nextPiece(parse(byId, params).id)],
    small(m.grantLease, byId.extend({ ttlMs: z.number() }), ({ id, ttlMs }) => local.grantLease(id, ttlMs)),
    small(m.renewLease, byId, ({ id }) => local.renewLease(id)),
    small(m.revokeLease, byId, ({ id }) => local.revokeLease(id)),
    small(m.createSession, sessionSpec, (spec) => local.createSession(spec)),
    small(m.destroySession, byId, ({ id }) => local.destroySession(id)),
    small(m.renewSession, byId, ({ id }) => local.renewSession(id)),
    small(m.invalidateNode, z.strictObject({ node: z.string() }), ({ node }) => local.invalidateNode(node)),
    small(m.restoreBegin, restoreStart, ({ id, scope }, peerId) => restores.begin(key(peerId, id), scope)),
    small(m.restorePiece, restorePiece, ({ id, bytes }, peerId) => restores.piece(key(peerId, id), bytes)),
    small(m.restoreEnd, byId, ({ id }, peerId) => restores.end(key(peerId, id))),
    small(m.restoreAbort, byId, ({ id }, peerId) => restores.abort(key(peerId, id))),
  ])
}

function parse<T>(schema: z.ZodType<T>, params: unknown): T {
  const parsed = schema.safeParse(params)
  if (!parsed.success) throw malformed(parsed.error.issues[0]?.message ?? "invalid parameters")
  return parsed.data
}

function forbidden(name: string): OvlError {
  return new OvlError("forbidden", `node ${name} is not a server: only servers may call the store`)
}
