/** Consul's `/v1/session/`: sessions hold locks on keys, which are released or deleted when the session ends. */
import { OvlError } from "../../../base/errors.ts"
import { fairShare } from "../../../model/tenants/fair-share.ts"
import { foldName } from "../../../model/names.ts"
import { SERF_HEALTH } from "../../../model/registry/records.ts"
import { DEFAULT_TENANT, tenantOf } from "../../../model/tenants/tenant.ts"
import { SESSIONS_MAX } from "../../../store/limits.ts"
import type { Session, WaitTarget } from "../../../store/store.ts"
import { reaches } from "../../access.ts"
import { consulText } from "../../errors.ts"
import { fairTurn, shareOf } from "../../fair-use.ts"
import type { ConsulCall, ConsulEndpoint } from "../endpoint.ts"
import { decodeSegment } from "../decode.ts"
import { afterWaiting, beforeReading, freshness } from "../read-options.ts"
import { withIgnoredFields } from "../ignored-fields.ts"
import { consulJson, readHeaders } from "../respond.ts"
import { hasHadTenants, sessionOf } from "../tenants.ts"
import { API_BODY_MAX_BYTES } from "../../body.ts"
import { refuseChecks, sessionSpec } from "./create-request.ts"
import { sessionIdPrefix } from "../../../model/networks/consul-access.ts"
import { storeBusy } from "../../../store/errors.ts"

/** The most sessions that the workloads of one network may have. */
export const NETWORK_SESSIONS_MAX = 1_024

const common = { access: "open", bodyMaxBytes: API_BODY_MAX_BYTES } as const

export const sessionEndpoints: ConsulEndpoint[] = [
  {
    ...common,
    path: "/v1/session/create",
    methods: ["PUT"],
    summary: "Create a session",
    changes: { PUT: { what: "session create", everyday: true } },
    handle: create,
  },
  {
    ...common,
    path: "/v1/session/destroy/",
    methods: ["PUT"],
    summary: "Destroy a session",
    changes: { PUT: { what: "session destroy", everyday: true } },
    handle: (call) => withId(call, (id) => destroy(call, id)),
  },
  {
    ...common,
    path: "/v1/session/renew/",
    methods: ["PUT"],
    summary: "Renew a session's TTL",
    handle: (call) => withId(call, (id) => renew(call, id)),
  },
  {
    ...common,
    path: "/v1/session/info/",
    methods: ["GET"],
    summary: "Show a session",
    handle: (call) => withId(call, (id) => list(call, { session: id }, () => one(sessionOf(call, id)))),
  },
  {
    ...common,
    path: "/v1/session/node/",
    methods: ["GET"],
    summary: "List the sessions of a node",
    handle: sessionsOfNode,
  },
  {
    ...common,
    path: "/v1/session/list",
    methods: ["GET"],
    summary: "List all sessions",
    handle: (call) => list(call, { sessions: true }, () => sessionsOf(call)),
  },
]

function withId(call: ConsulCall, handle: (id: string) => Promise<Response>): Response | Promise<Response> {
  const id = decodeSegment(call.rest)
  if (id === null) return consulText(400, "Invalid session: malformed encoding")
  return id === "" ? consulText(400, "Missing session") : handle(id)
}

async function create(call: ConsulCall): Promise<Response> {
  const request = sessionSpec(call)
  if (request instanceof Response) return request
  const { spec, ignored } = request
  const { store } = call
  // This server catches up with the leader first: a follower may lack the last change of the session's health checks.
  if (spec.checks.some((check) => check !== SERF_HEALTH)) await store.barrier()
  const refusal = refuseChecks(call, spec)
  if (refusal) return refusal
  const { id } = await store.createSession({ ...spec, id: newSessionId(call), ...sessionShare(call) })
  // The checks are tested again: a failure just before this commit has not ended the session, unlike a later one.
  const lateRefusal = refuseChecks(call, spec)
  if (lateRefusal) await store.destroySession(id)
  return lateRefusal ?? withIgnoredFields(consulJson({ ID: id }, call.pretty), ignored)
}

/** Returns the id for a new session. Errors: store_busy (unavailable) if a workload's network has no room for it. */
function newSessionId({ store, caller }: ConsulCall): string {
  if (!caller.workload) return crypto.randomUUID()
  const prefix = sessionIdPrefix(caller.workload.networkId)
  if (store.sessionsWithPrefix(prefix).length >= NETWORK_SESSIONS_MAX)
    throw storeBusy(`the network already has ${NETWORK_SESSIONS_MAX} sessions`)
  return prefix + crypto.randomUUID().slice(prefix.length)
}

/** Returns each tenant's share of the session limit. */
function sessionShare({ node: { clusterState } }: ConsulCall): { share?: number } {
  const share = fairShare(SESSIONS_MAX, clusterState.records("tenants").size)
  return share > 0 ? { share } : {}
}

/** Whether the caller may see only the sessions of its network or its tenants, because others may have sessions too. */
function isConfined({ store, caller }: ConsulCall): boolean {
  if (caller.workload) return true
  return caller.tenants !== null && (hasHadTenants(store) || !reaches(caller, DEFAULT_TENANT))
}

/** Returns whether the caller may change the session. Another tenant's session is treated as if it did not exist. */
async function mayChange(call: ConsulCall, id: string): Promise<boolean> {
  if (call.caller.tenants === null || sessionOf(call, id)) return true
  await call.store.barrier()
  return sessionOf(call, id) !== undefined
}

async function destroy(call: ConsulCall, id: string): Promise<Response> {
  if (await mayChange(call, id)) await call.store.destroySession(id)
  return consulJson(true, call.pretty)
}

async function renew(call: ConsulCall, id: string): Promise<Response> {
  const { store, pretty } = call
  // Clients recognise an expired session by this status.
  const notFound = () => consulText(404, `Session id '${id}' not found`)
  if (!(await mayChange(call, id))) return notFound()
  try {
    return consulJson([sessionJson(await store.renewSession(id))], pretty)
  } catch (error) {
    if (error instanceof OvlError && error.kind === "not_found") return notFound()
    throw error
  }
}

function sessionsOfNode(call: ConsulCall): Response | Promise<Response> {
  const name = decodeSegment(call.rest)
  if (name === null) return consulText(400, "Invalid node name: malformed encoding")
  if (name === "") return consulText(400, "Missing node name")
  return list(call, { sessions: true }, () => sessionsOf(call, name))
}

/**
 * Returns the sessions that the caller may see, in the order of their ids: those of its tenants, or all if it is not
 * confined to tenants. With `node`, returns only the sessions of that node.
 */
function sessionsOf(call: ConsulCall, node?: string): Session[] {
  const { store, caller } = call
  if (!isConfined(call)) return store.sessions(node)
  const own = caller.workload
    ? store
        .sessionsWithPrefix(sessionIdPrefix(caller.workload.networkId))
        .filter((each) => reaches(caller, tenantOf(each)))
    : caller.tenants!.flatMap((tenant) => store.sessionsOfTenant(tenant === DEFAULT_TENANT ? undefined : tenant))
  return own
    .filter((session) => node === undefined || foldName(session.node) === foldName(node))
    .sort((a, b) => (a.id < b.id ? -1 : 1))
}

async function list(call: ConsulCall, target: WaitTarget, sessions: () => Session[]): Promise<Response> {
  const { store, read, pretty } = call
  await beforeReading(call)
  if (read.index > 0n) {
    call.disableIdleTimeout()
    await waitForChange(call, target, sessions)
    await afterWaiting(call)
  }
  return consulJson(sessions().map(sessionJson), pretty, readHeaders(store.lastSessionChange(), freshness(call)))
}

/** Waits for a change of the sessions. A change of another tenant's sessions does not end the wait. */
async function waitForChange(call: ConsulCall, target: WaitTarget, sessions: () => Session[]): Promise<void> {
  const { store, read, blocking } = call
  const { signal } = call.request
  const end = performance.now() + read.waitMs
  const index = store.lastSessionChange()
  const ids = () => String(sessions().map(({ id }) => id))
  const before = isConfined(call) ? ids() : null
  for (;;) {
    const options = { ...read, waitMs: end - performance.now() }
    const waiting = blocking.wait(store, { target, options, index: () => index, signal, share: shareOf(call.caller) })
    await waiting
    if (before !== null) await fairTurn(call)
    if (!waiting || before === null || performance.now() >= end || ids() !== before) return
  }
}

function one(session: Session | undefined): Session[] {
  return session ? [session] : []
}

const NS_PER_MS = 1_000_000

function sessionJson(session: Session) {
  const { id, name, node, lockDelayMs, behavior, ttl, serviceChecks, createRevision, modRevision } = session
  const checks = session.checks.filter((check) => !serviceChecks?.includes(check))
  return {
    ID: id,
    Name: name,
    Node: node,
    LockDelay: Math.round(lockDelayMs * NS_PER_MS),
    Behavior: behavior,
    TTL: ttl,
    NodeChecks: checks,
    ServiceChecks: serviceChecks?.map((ID) => ({ ID })) ?? null,
    // `Checks` is the name of `NodeChecks` before Consul 1.7, which older clients read.
    Checks: checks,
    CreateIndex: createRevision,
    ModifyIndex: modRevision,
  }
}
