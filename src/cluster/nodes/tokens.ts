/**
 * Tokens for joins and for the API. The store has a hash of each secret, the role, the expiry, the remaining uses, the
 * creator and the last use. Expired tokens are deleted when a new token is created: see `token-ages.ts`.
 */
import { OvlError } from "../../base/errors.ts"
import { TOKEN_TTL_DEFAULT_MS } from "../../base/limits.ts"
import { sortedBy } from "../../base/sort.ts"
import {
  TOKEN_NAME_MAX_CHARS,
  type TokenCreated,
  type TokenRecord,
  type TokenSpec,
  type TokenView,
} from "../../model/nodes/node.ts"
import { containsToken } from "../../model/nodes/tokens.ts"
import type { Store } from "../../store/store.ts"
import type { Authority } from "../../transport/tls/certificates.ts"
import { hashSecret, joinOnlySecret, makeToken, parseToken, secretMatches } from "../../transport/tls/join-token.ts"
import { isTokenProof, tokenProof } from "../../transport/tls/preshared-token.ts"
import {
  absent,
  allRecords,
  deleteRecord,
  read,
  readRecord,
  type Unchanged,
  versionedRecord,
  writeRecord,
} from "../records.ts"
import { type ClusterContext, noCluster, timestamp } from "../context.ts"
import { type Decision, TOKENS_LOCK } from "../transactions.ts"
import * as keys from "../../model/store/keys.ts"
import { refuseDuringRotation } from "../authority/rotation-guard.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import type { JoinCredentials } from "../rpc/schemas.ts"
import { storedTenants } from "../tenants/tenants.ts"
import type { TokenAges } from "./token-ages.ts"
import type { TokenUses } from "./token-uses.ts"

/** The limit on the valid tokens of one cluster. */
export const TOKENS_MAX = 10_000
/** The limit on expired tokens that are deleted when one new token is created. */
const TOKENS_EXPIRED_PER_CALL_MAX = 1_024

/**
 * The cluster's certificate authority. Its private key never leaves the servers. Errors: `no_cluster` (unavailable).
 */
export function clusterAuthority(store: Store): Authority {
  const authority = read<Authority>(store, keys.AUTHORITY_KEY)
  if (authority) return authority
  throw noCluster()
}

/**
 * Creates a token, by default for role client, 24 hours and any number of uses. Errors: `token_spec_invalid` (usage),
 * `tokens_exhausted`.
 */
export async function createToken(
  context: ClusterContext,
  ages: TokenAges,
  spec: Params<"createToken">,
): Promise<TokenCreated> {
  const { name, createdBy, role = "client", ttlMs = TOKEN_TTL_DEFAULT_MS, uses = null } = spec
  const expires = context.clock.now() + ttlMs
  if (!(ttlMs > 0) || !(expires <= LAST_MOMENT_MS))
    throw specInvalid("ttl", "must be above zero, and the expiry before the year 10000")
  if (uses !== null && !(Number.isInteger(uses) && uses > 0))
    throw specInvalid("uses", "must be a whole number above zero")
  checkKind(spec)
  if (name !== undefined) checkTokenName(name)
  const named = name === undefined ? {} : { name }
  const tracking = { ...named, ...(createdBy && { createdBy }), lastUsed: null }
  const isRestricted = spec.access !== undefined || spec.tenants !== undefined || spec.joinOnly === true
  const { id, secret, token } = makeToken(clusterAuthority(context.store).certPem, context.random, isRestricted)
  const hash = hashSecret(hashedSecret(spec, secret))
  const record = { id, hash, role, expires: new Date(expires).toISOString(), usesLeft: uses }
  const { result: limits } = await context.transactions.run([TOKENS_LOCK], () => {
    const { compare, ...result } = isRestricted ? limitsOf(context.store, spec) : { compare: [] }
    const decision = decideToken(context, ages, {
      ...record,
      created: timestamp(context.clock),
      ...tracking,
      ...result,
    })
    return { ...decision, compare: [...decision.compare, ...compare], result }
  })
  return { id, token, ...named, role, expires: record.expires, ...limits }
}

function hashedSecret({ joinOnly }: Pick<TokenSpec, "joinOnly">, secret: string): string {
  return joinOnly ? joinOnlySecret(secret) : secret
}

/** Checks that a token's name is safe to list and to log. Errors: token_spec_invalid (usage). */
function checkTokenName(name: string): void {
  const refuse = (why: string) =>
    new OvlError("token_spec_invalid", `token: the name ${why}`, { hint: 'for example: --name "CI of acme"' })
  if (containsToken(name)) throw refuse("contains a token")
  if (name.trim() === "" || name.length > TOKEN_NAME_MAX_CHARS || /\p{Cc}/u.test(name))
    throw refuse(`must be one line of 1 to ${TOKEN_NAME_MAX_CHARS} characters`)
}

/** Refuses options of a token that contradict each other. Errors: token_spec_invalid (usage). */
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

/**
 * Returns the restrictions of a new token, with tenant names spelt as in their records, and the comparisons for the
 * commit. Errors: tenant_not_found.
 */
function limitsOf(store: Store, { access, tenant, tenants, joinOnly }: TokenSpec) {
  const { names, compare } = storedTenants(store, tenants ?? (tenant === undefined ? [] : [tenant]))
  return {
    compare,
    ...(access && { access }),
    ...(tenant !== undefined && { tenant: names[0]! }),
    ...(tenants && { tenants: names }),
    ...(joinOnly && { joinOnly }),
  }
}

/** How many used-up tokens keep their records until they expire, so that a further use is refused with the reason. */
const TOKENS_USED_UP_KEPT = 256

/** The latest possible expiry, 9999-12-31T23:59:59.999Z, because RFC 3339 has four digits for a year. */
const LAST_MOMENT_MS = 253_402_300_799_999

function decideToken({ store, clock }: ClusterContext, ages: TokenAges, record: TokenRecord): Decision<null> {
  refuseDuringRotation(store, "create a token")
  const now = clock.now()
  const stored = [...allRecords(store, "tokens")]
  const {
    expired = [],
    usedUp = [],
    valid = [],
  } = Object.groupBy(stored, ({ expires, usesLeft }) => {
    if (usesLeft === 0) return "usedUp"
    return Date.parse(expires) <= now ? "expired" : "valid"
  })
  if (valid.length >= TOKENS_MAX) {
    const hint = "remove some with ovl token rm"
    throw new OvlError("tokens_exhausted", `the cluster has ${TOKENS_MAX} tokens, which is the limit`, { hint })
  }
  const outlived = ages.outlived([...stored, record])
  // Beyond TOKENS_MAX, the tokens that expired first are deleted to make room, even if the monotonic clock has not
  // confirmed their expiry.
  const excess = valid.length + expired.length + 1 - TOKENS_MAX
  expired.sort((a, b) => (a.expires < b.expires ? -1 : 1))
  const ended = [
    ...expired.filter(({ id }, index) => index < excess || outlived.has(id)),
    ...usedUp.filter(({ expires }, index) => index >= TOKENS_USED_UP_KEPT || Date.parse(expires) <= now),
  ]
  const removals = ended.slice(0, TOKENS_EXPIRED_PER_CALL_MAX).flatMap((token) => deleteRecord("tokens", token))
  return {
    compare: absent("tokens", record),
    operations: [...writeRecord("tokens", record), ...removals],
    result: null,
  }
}

/** The valid tokens, newest last. */
export function validTokens(store: Store, now: number): TokenRecord[] {
  const valid = [...allRecords(store, "tokens")].filter((token) => whyExpired(token, now) === null)
  return sortedBy(valid, ({ created }) => created)
}

export function listTokens({ store, clock }: ClusterContext, uses: TokenUses): TokenView[] {
  const tokens = validTokens(store, clock.now()).map((token) => uses.current(token))
  return tokens.map(({ hash: _, ...view }) => view)
}

/** Revokes a token by deleting its record. Errors: `token_unknown` (not_found). */
export async function removeToken({ store, transactions }: ClusterContext, id: string): Promise<void> {
  await transactions.run([TOKENS_LOCK], () => {
    const token = readRecord(store, "tokens", id)
    if (token) return { compare: [], operations: deleteRecord("tokens", token), result: null }
    throw new OvlError("token_unknown", `token ${id}: not found`, { kind: "not_found", hint: "see ovl token ls" })
  })
}

/**
 * Checks that a token is valid for the API, and records its use. Errors: token_role (forbidden), and the errors of
 * `validToken`.
 */
export function checkApiToken(
  context: ClusterContext,
  uses: TokenUses,
  params: Params<"checkToken">,
): Answer<"checkToken"> {
  const { token } = validToken(context, { token: params.token })
  const { id, role, expires, access, tenant, tenants, joinOnly } = token
  const forApi = "create one for the API: ovl token create --access read"
  if (tenants) throw wrongKind(id, "only joins limited nodes", forApi)
  if (joinOnly) throw wrongKind(id, "only joins nodes", forApi)
  uses.record(token)
  return { role, expires, ...(access && { access }), ...(tenant && { tenant }) }
}

/** Checks that a token is valid for a join. Errors: token_role (forbidden), and the errors of `validToken`. */
export function joinToken(context: ClusterContext, credentials: JoinCredentials): StoredToken {
  const valid = validToken(context, credentials)
  if (valid.token.access === undefined) return valid
  throw wrongKind(valid.token.id, "is for the API, and no node joins with it", "create one: ovl token create")
}

/** Returns the server's proof of a preshared token, only to a host that has proved it. Errors: token_unknown. */
export function proveToken({ store }: ClusterContext, credentials: JoinCredentials): string {
  return tokenProof(tokenByProof(store, credentials).token, "server", credentials.binding!)
}

function wrongKind(id: string, why: string, hint: string): OvlError {
  return new OvlError("token_role", `token ${id}: ${why}`, { hint })
}

/** The record of a token, and the revision to compare when it is used. */
interface StoredToken {
  token: TokenRecord
  unchanged: Unchanged
}

function tokenBySecret(store: Store, text: string): StoredToken {
  const { id, secret } = parseToken(text)
  const { value: token, unchanged } = versionedRecord(store, "tokens", id)
  if (token && secretMatches(hashedSecret(token, secret), token.hash)) return { token, unchanged }
  throw unknownToken()
}

/** Only a preshared token is accepted by a proof, because the stored hash of another token must not admit a node. */
function tokenByProof(store: Store, { token: id, proof, binding }: JoinCredentials): StoredToken {
  if (!binding || !/^[0-9a-f]{12}$/.test(id)) throw unknownToken()
  const { value: token, unchanged } = versionedRecord(store, "tokens", id)
  if (token?.preshared && isTokenProof(proof, token, "host", binding)) return { token, unchanged }
  throw unknownToken()
}

function unknownToken(): OvlError {
  const hint =
    "it was removed, `ovl authority rotate` has revoked it, or it belongs to another cluster; create one with ovl token create"
  return new OvlError("token_unknown", "token: unknown to this cluster", { kind: "forbidden", hint })
}

/**
 * Finds the token that a caller has presented or proved.
 * Errors, all forbidden: token_malformed; token_unknown, also for a wrong secret; token_expired, also when used up.
 */
function validToken({ store, clock }: ClusterContext, credentials: JoinCredentials): StoredToken {
  const { token, unchanged } =
    credentials.proof === undefined ? tokenBySecret(store, credentials.token) : tokenByProof(store, credentials)
  const { id } = token
  const why = whyExpired(token, clock.now())
  if (why === null) return { token, unchanged }
  const create = "create a new one with ovl token create"
  if (token.usesLeft === 0) throw new OvlError("token_expired", `token ${id}: ${why}`, { hint: create })
  throw new OvlError("token_expired", `token ${id}: ${why}; the server's clock shows ${timestamp(clock)}`, {
    hint: `${create}; if the server's clock is ahead, correct it, and this token works again`,
  })
}

export function whyExpired(token: TokenRecord, now: number): string | null {
  if (Date.parse(token.expires) <= now) return `expired at ${token.expires}`
  return token.usesLeft === 0 ? "used up" : null
}

function specInvalid(field: string, why: string): OvlError {
  return new OvlError("token_spec_invalid", `token: ${field} ${why}`, { hint: "for example: --ttl 24h --uses 3" })
}
