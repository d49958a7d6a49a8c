/** Parses the body of `PUT /v1/session/create` by Consul's rules. */
import { SESSION_LOCK_DELAY_MAX_MS, SESSION_TTL_MAX_MS } from "../../../base/limits.ts"
import { readRecord } from "../../../cluster/records.ts"
import { foldName } from "../../../model/names.ts"
import { entryId, externalId } from "../../../model/registry/keys.ts"
import { SERF_HEALTH } from "../../../model/registry/records.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../../../model/tenants/tenant.ts"
import type { SessionSpec } from "../../../store/store.ts"
import { reaches } from "../../access.ts"
import { consulText } from "../../errors.ts"
import { memberNamed } from "../cluster/members.ts"
import type { ConsulCall } from "../endpoint.ts"
import { formatDuration, parseDuration } from "../decode.ts"
import { field, isObject, isZero, JsonNumber, type JsonObject, parseJson, stringField } from "../json.ts"
import { tenantOfCall } from "../tenants.ts"

const LOCK_DELAY_DEFAULT_MS = 15_000
/** A LockDelay without unit means seconds below this number, and nanoseconds from it on. */
const LOCK_DELAY_SECONDS_BELOW = 1_000

type Fields = Omit<SessionSpec, "id">

/** The size limit of a workload's request, which bounds the memory that a list of its network's sessions takes. */
const WORKLOAD_REQUEST_MAX_BYTES = 2_048

const READ_FIELDS = /^(Name|Node|Checks|NodeChecks|ServiceChecks|LockDelay|TTL|Behavior)$/i

/** Returns the requested session and the request's fields that have no effect, or the refusal. */
export function sessionSpec(call: ConsulCall): { spec: Fields; ignored: string[] } | Response {
  if (call.caller.workload && call.body.length > WORKLOAD_REQUEST_MAX_BYTES)
    return consulText(413, `Request body too large, max size: ${WORKLOAD_REQUEST_MAX_BYTES} bytes`)
  try {
    const body = (call.body.length === 0 ? null : parseJson(call.body)) ?? {}
    if (!isObject(body)) throw new SyntaxError("the body is not an object")
    const spec = readSpec(call, body)
    const ignored = Object.keys(body).filter((name) => !READ_FIELDS.test(name) && !isZero(body[name]))
    return spec instanceof Response ? spec : { spec, ignored }
  } catch (error) {
    if (error instanceof SyntaxError) return consulText(400, `Request decode failed: ${error.message}`)
    throw error
  }
}

/** Reads a session from the body's fields, or returns the refusal. Throws SyntaxError for a field of the wrong type. */
function readSpec(call: ConsulCall, fields: JsonObject): Fields | Response {
  const node = nodeOf(call, stringField(fields, "Node"))
  const { checks, serviceChecks } = checksOf(fields, node?.isClusterNode ?? true)
  const lockDelayMs = lockDelay(field(fields, "LockDelay"))
  const ttl = stringField(fields, "TTL")
  const behavior = stringField(fields, "Behavior") || "release"
  if (node === null) return consulText(500, "Missing node registration")
  if (behavior !== "release" && behavior !== "delete") {
    return consulText(500, `Invalid Behavior setting '${behavior}'`)
  }
  const ttlMs = ttlOf(ttl, call.settings.sessionTtlMinMs)
  if (ttlMs instanceof Response) return ttlMs
  const spec: Fields = { name: stringField(fields, "Name"), node: node.name, behavior, lockDelayMs, ttl, ttlMs, checks }
  const tenant = tenantOfSession(call, node.isClusterNode && checks.every((check) => check === SERF_HEALTH))
  if (tenant instanceof Response) return tenant
  return { ...spec, ...(serviceChecks.length > 0 && { serviceChecks }), ...(tenant !== DEFAULT_TENANT && { tenant }) }
}

/**
 * Returns the tenant of a new session, or the refusal. An administrator's session belongs to all tenants, once there
 * are any. A session that depends on the registry belongs to `default`, because every caller of that tenant can end it.
 */
function tenantOfSession(call: ConsulCall, isIndependent: boolean): string | Response {
  const { caller, node, query } = call
  const tenant = tenantOfCall(call)
  if (tenant === "") return consulText(403, "Permission denied: this node does not serve the caller's tenant")
  if (!isIndependent && caller.workload)
    return consulText(403, `Permission denied: a session of a workload has no other check than ${SERF_HEALTH}`)
  if (!isIndependent && tenant !== DEFAULT_TENANT)
    return consulText(403, `Permission denied: a session of a tenant has no other check than ${SERF_HEALTH}`)
  const isOfAll = isIndependent && caller.tenants === null && (query.get("tenant") || ALL_TENANTS) === ALL_TENANTS
  return isOfAll && node.clusterState.records("tenants").size > 0 ? ALL_TENANTS : tenant
}

/** The refusal of a session whose check is missing or critical in this server's store; null if there is none. */
export function refuseChecks(call: ConsulCall, { node: name, checks }: Fields): Response | null {
  const node = nodeOf(call, name)
  if (node === null) return consulText(500, "Missing node registration")
  for (const id of checks.filter((each) => each !== SERF_HEALTH || !node.isClusterNode)) {
    const record = readRecord(call.store, "checks", entryId(node.id, id))
    if (!record) return consulText(500, `Missing check '${id}' registration`)
    if (record.check.Status === "critical") return consulText(500, `Check '${id}' is in critical state`)
  }
  return null
}

function lockDelay(value: unknown): number {
  if (value === undefined) return LOCK_DELAY_DEFAULT_MS
  const ms =
    typeof value === "string" ? parseDuration(value || "0") : value instanceof JsonNumber ? bareDelay(value) : null
  if (ms === null || Number.isNaN(ms)) throw new SyntaxError("LockDelay is not a duration")
  return Math.min(Math.max(0, ms), SESSION_LOCK_DELAY_MAX_MS)
}

function bareDelay({ text }: JsonNumber): number {
  const number = Number(text)
  return number < LOCK_DELAY_SECONDS_BELOW ? number * 1e3 : number / 1e6
}

/** Returns the cluster node or external node with its name as recorded in the cluster, or null if there is none. */
function nodeOf({ node, store, caller, askedNode }: ConsulCall, requested: string) {
  const folded = foldName(requested === "" ? askedNode : requested)
  const clusterNode = memberNamed(node.clusterState, folded)
  if (clusterNode) return { id: clusterNode.id, name: clusterNode.name, isClusterNode: true }
  const external = reaches(caller, DEFAULT_TENANT) && readRecord(store, "externals", externalId(folded))
  return external ? { id: external.id, name: external.node.Node, isClusterNode: false } : null
}

/** The checks of the session: `Checks` of old clients, `NodeChecks` and `ServiceChecks` of newer ones. */
function checksOf(fields: JsonObject, isClusterNode: boolean): { checks: string[]; serviceChecks: string[] } {
  const requested = [...strings(fields, "Checks"), ...strings(fields, "NodeChecks")]
  const serviceChecks = field(fields, "ServiceChecks") ?? []
  if (!Array.isArray(serviceChecks)) throw new SyntaxError("ServiceChecks is not a list")
  const serviceCheckIds = serviceChecks.map((check) => (isObject(check) ? stringField(check, "ID") : ""))
  // The default `serfHealth` goes only with `NodeChecks` or an empty `Checks`, as in Consul. External nodes lack it.
  const namesOthers = isClusterNode && requested.length > 0
  const hasDefault = field(fields, "NodeChecks") === undefined && (field(fields, "Checks") === undefined || namesOthers)
  const checks = [...new Set([...(hasDefault ? [SERF_HEALTH] : []), ...requested, ...serviceCheckIds])]
  // Service checks are listed in `checks` too, by which the store ends a session. `serfHealth` is never a service check.
  return { checks, serviceChecks: [...new Set(serviceCheckIds)].filter((id) => id !== SERF_HEALTH) }
}

function strings(fields: JsonObject, name: string): string[] {
  const list = field(fields, name) ?? []
  if (!Array.isArray(list) || !list.every((item) => typeof item === "string"))
    throw new SyntaxError(`${name} is not a list of strings`)
  return list
}

function ttlOf(ttl: string, minMs: number): number | Response {
  const ms = ttl === "" ? 0 : parseDuration(ttl)
  if (ms === null) {
    return consulText(500, `Session TTL '${ttl}' invalid: time: invalid duration ${JSON.stringify(ttl)}`)
  }
  if (ms === 0 || (ms >= minMs && ms <= SESSION_TTL_MAX_MS)) return ms
  const bounds = `[${formatDuration(minMs)}=${formatDuration(SESSION_TTL_MAX_MS)}]`
  return consulText(500, `Invalid Session TTL '${Math.round(ms * 1e6)}', must be between ${bounds}`)
}
