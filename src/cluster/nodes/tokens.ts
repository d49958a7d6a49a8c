/**
 * Tokens for joins and for the API. The store has a hash of each secret, the role, the expiry, the remaining uses, the
 * creator and the last use. Expired tokens are deleted when the next one is created.
 */
import { OvlError } from "../../base/errors.ts"
import { TOKEN_TTL_DEFAULT_MS } from "../../base/limits.ts"
import {
  TOKEN_NAME_MAX_CHARS,
  type TokenCreated,
  type TokenRecord,
  type TokenSpec,
  type TokenView,
} from "../../model/node.ts"
import { containsToken, requireJoinOnly } from "../../model/tokens.ts"
import type { Store } from "../../store/store.ts"
import type { Authority } from "../../transport/tls/certificates.ts"
import { hashSecret, joinOnlySecret, makeToken, parseToken, secretMatches } from "../../transport/tls/join-token.ts"
import {
  absent,
  allRecords,
  decode,
  deleteRecord,
  entriesWithPrefix,
  read,
  readRecord,
  remove,
  versionedRecord,
  writeRecord,
} from "../records.ts"
import { type ClusterContext, noCluster, timestamp } from "../context.ts"
import { type Decision, TOKENS_LOCK } from "../transactions.ts"
import * as keys from "../../model/keys.ts"
import { requireFeature } from "../../model/features.ts"
import { refuseDuringRotation } from "../authority/rotation-guard.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { storedTenants } from "../tenants/tenants.ts"
import { nodeRecords } from "./node-records.ts"
import type { TokenUses } from "./token-uses.ts"
import { recordsPrefix } from "../../model/resources.ts"

/** Valid tokens of one cluster. */
const TOKENS_MAX = 10_000
/** Expired tokens that are deleted when a new one is created. */
const TOKENS_EXPIRED_PER_CALL_MAX = 1_024

/**
 * The cluster's certificate authority. Its private key never leaves the servers. Errors: `no_cluster` (unavailable).
 */
export function clusterAuthority(store: Store): Authority {
  const authority = read<Authority>(store, keys.AUTHORITY_KEY)
  if (authority) return authority
  throw noCluster()
}

/** Default: role client, 24 h, any number of uses. Errors: `token_spec_invalid` (usage), `tokens_exhausted`. */
export async function createToken(context: ClusterContext, spec: Params<"createToken">): Promise<TokenCreated> {
  const { name, createdBy, role = "client", ttlMs = TOKEN_TTL_DEFAULT_MS, uses = null } = spec
  const expires = context.clock.now() + ttlMs
  if (!(ttlMs > 0) || !(expires <= LAST_MOMENT_MS))
    throw specInvalid("ttl", "must be above zero, and the expiry before the year 10000")
  if (uses !== null && !(Number.isInteger(uses) && uses > 0))
    throw specInvalid("uses", "must be a whole number above zero")
  checkKind(spec)
  if (name !== undefined) checkTokenName(name)
  const named = name === undefined ? {} : { name }
  // Without a creator, an older server may come to lead, and would not record a use.
  const tracking = { ...named, ...(createdBy && { createdBy, lastUsed: null }) }
  const isRestricted = spec.access !== undefined || spec.tenants !== undefined || spec.joinOnly === true
  const { id, secret, token } = makeToken(clusterAuthority(context.store).certPem, context.random, isRestricted)
  const hash = hashSecret(hashedSecret(spec, secret))
  const record = { id, hash, role, expires: new Date(expires).toISOString(), usesLeft: uses }
  const { result: limits } = await context.transactions.run([TOKENS_LOCK], () => {
    const { compare, ...result } = isRestricted ? limitsOf(context.store, spec) : { compare: [] }
    const decision = decideToken(context, { ...record, created: timestamp(context.clock), ...tracking, ...result })
    return { ...decision, compare: [...decision.compare, ...compare], result }
  })
  return { id, token, ...named, role, expires: record.expires, ...limits }
}

function hashedSecret({ joinOnly }: Pick<TokenSpec, "joinOnly">, secret: string): string {
  return joinOnly ? joinOnlySecret(secret) : secret
}

/** Names are listed and logged. Errors: token_spec_invalid (usage). */
function checkTokenName(name: string): void {
  const refuse = (why: string) =>
    new OvlError("token_spec_invalid", `token: the name ${why}`, { hint: 'for example: --name "CI of acme"' })
  if (containsToken(name)) throw refuse("contains a token")
  if (name.trim() === "" || name.length > TOKEN_NAME_MAX_CHARS || /\p{Cc}/u.test(name))
    throw refuse(`must be one line of 1 to ${TOKEN_NAME_MAX_CHARS} characters`)
}

/** Errors: token_spec_invalid (usage). */
function checkKind({ role, uses, access, tenant, tenants, joinOnly }: TokenSpec): void {
  const refuse = (why: string) => {
    const hint = "for example: --access write --tenant acme, or --limited --tenant acme"
    return new OvlError("token_spec_invalid", `token: ${why}`, { hint })
  }
  if (access && (tenants || role === "server" || uses || joinOnly))
    throw refuse("no node joins with a token for the API")
  if (tenants && role === "server") throw refuse("a server is never limited")
  if (tenant !== undefined && !access) throw refuse("a tenant needs --access or --limited")
}

/** With the names of the tenants as their records have them. Errors: nodes_too_old, tenant_not_found. */
function limitsOf(store: Store, { access, tenant, tenants, joinOnly }: TokenSpec) {
  if (joinOnly) requireJoinOnly(nodeRecords(store))
  requireFeature({ nodes: nodeRecords(store) }, "tenants", `token create ${access ? "--access" : "--limited"}`)
  const { names, compare } = storedTenants(store, tenants ?? (tenant === undefined ? [] : [tenant]))
  return {
    compare,
    ...(access && { access }),
    ...(tenant !== undefined && { tenant: names[0]! }),
    ...(tenants && { tenants: names }),
    ...(joinOnly && { joinOnly }),
  }
}

/** Used-up tokens whose records are kept until they expire, so that a further use is refused with the reason. */
const TOKENS_USED_UP_KEPT = 256

/** 9999-12-31T23:59:59.999Z: RFC 3339 has four digits for a year. */
const LAST_MOMENT_MS = 253_402_300_799_999

function decideToken({ store, clock }: ClusterContext, record: TokenRecord): Decision<null> {
  refuseDuringRotation(store, "create a token")
  const expired: string[] = []
  let valid = 0
  let usedUp = 0
  for (const entry of entriesWithPrefix(store, recordsPrefix("tokens"))) {
    const { expires, usesLeft } = decode<TokenRecord>(entry)
    if (Date.parse(expires) <= clock.now()) expired.push(entry.key)
    else if (usesLeft !== 0) valid++
    else if (++usedUp > TOKENS_USED_UP_KEPT) expired.push(entry.key)
  }
  if (valid >= TOKENS_MAX) {
    const hint = "remove some with ovl token rm"
    throw new OvlError("tokens_exhausted", `the cluster has ${TOKENS_MAX} tokens, which is the limit`, { hint })
  }
  return {
    compare: absent("tokens", record),
    operations: [...writeRecord("tokens", record), ...expired.slice(0, TOKENS_EXPIRED_PER_CALL_MAX).map(remove)],
    result: null,
  }
}

/** The valid tokens, newest last. */
export function validTokens(store: Store, now: number): TokenRecord[] {
  const valid = [...allRecords(store, "tokens")].filter((token) => whyExpired(token, now) === null)
  return valid.sort((a, b) => (a.created < b.created ? -1 : 1))
}

export function listTokens({ store, clock }: ClusterContext, uses: TokenUses): TokenView[] {
  const tokens = validTokens(store, clock.now()).map((token) => uses.current(token))
  return tokens.map(({ hash: _, ...view }) => view)
}

/** Errors: `token_unknown` (not_found). */
export async function removeToken({ store, transactions }: ClusterContext, id: string): Promise<void> {
  await transactions.run([TOKENS_LOCK], () => {
    const token = readRecord(store, "tokens", id)
    if (token) return { compare: [], operations: deleteRecord("tokens", token), result: null }
    throw new OvlError("token_unknown", `token ${id}: not found`, { kind: "not_found", hint: "see ovl token ls" })
  })
}

/** Errors: those of `validToken`, token_role (forbidden). */
export function checkApiToken(
  context: ClusterContext,
  uses: TokenUses,
  params: Params<"checkToken">,
): Answer<"checkToken"> {
  const { token } = validToken(context, params.token)
  const { id, role, expires, access, tenant, tenants, joinOnly } = token
  const forApi = "create one for the API: ovl token create --access read"
  if (tenants) throw wrongKind(id, "only joins limited nodes", forApi)
  if (joinOnly) throw wrongKind(id, "only joins nodes", forApi)
  if (access && !params.knowsAccess) throw wrongKind(id, "this node is too old for it", "upgrade this node")
  uses.record(token)
  return { role, expires, ...(access && { access }), ...(tenant && { tenant }) }
}

/** As `validToken`, for a join. Errors: also token_role (forbidden). */
export function joinToken(context: ClusterContext, text: string): ReturnType<typeof validToken> {
  const valid = validToken(context, text)
  if (valid.token.access === undefined) return valid
  throw wrongKind(valid.token.id, "is for the API, and no node joins with it", "create one: ovl token create")
}

function wrongKind(id: string, why: string, hint: string): OvlError {
  return new OvlError("token_role", `token ${id}: ${why}`, { hint })
}

/**
 * The record of a token, and the revision to compare when it is used.
 * Errors, all forbidden: token_malformed; token_unknown, also for a wrong secret; token_expired, also when used up.
 */
function validToken({ store, clock }: ClusterContext, text: string): { token: TokenRecord; modRevision: number } {
  const { id, secret } = parseToken(text)
  const { value: token, modRevision } = versionedRecord(store, "tokens", id)
  if (!token || !secretMatches(hashedSecret(token, secret), token.hash)) {
    const hint = "it was removed or belongs to another cluster; create one with ovl token create"
    throw new OvlError("token_unknown", "token: unknown to this cluster", { kind: "forbidden", hint })
  }
  const why = whyExpired(token, clock.now())
  if (why === null) return { token, modRevision }
  throw new OvlError("token_expired", `token ${id}: ${why}`, { hint: "create a new one with ovl token create" })
}

function whyExpired(token: TokenRecord, now: number): string | null {
  if (Date.parse(token.expires) <= now) return `expired at ${token.expires}`
  return token.usesLeft === 0 ? "used up" : null
}

function specInvalid(field: string, why: string): OvlError {
  return new OvlError("token_spec_invalid", `token: ${field} ${why}`, { hint: "for example: --ttl 24h --uses 3" })
}
