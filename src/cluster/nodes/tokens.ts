/**
 * Join tokens. The store has a hash of each secret, the role, the expiry and the remaining uses. Expired tokens are
 * deleted when the next one is created.
 */
import { OvlError } from "../../base/errors.ts"
import { TOKEN_TTL_DEFAULT_MS } from "../../base/limits.ts"
import type { TokenCreated, TokenRecord, TokenSpec, TokenView } from "../../model/node.ts"
import type { Store } from "../../store/store.ts"
import type { Authority } from "../../transport/tls/certificates.ts"
import { makeToken, parseToken, secretMatches } from "../../transport/tls/join-token.ts"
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
export async function createToken(context: ClusterContext, spec: TokenSpec): Promise<TokenCreated> {
  const { role = "client", ttlMs = TOKEN_TTL_DEFAULT_MS, uses = null } = spec
  const expires = context.clock.now() + ttlMs
  if (!(ttlMs > 0) || !(expires <= LAST_MOMENT_MS))
    throw specInvalid("ttl", "must be above zero, and the expiry before the year 10000")
  if (uses !== null && !(Number.isInteger(uses) && uses > 0))
    throw specInvalid("uses", "must be a whole number above zero")
  const created = makeToken(clusterAuthority(context.store).certPem, context.random)
  const record: TokenRecord = {
    id: created.id,
    hash: created.hash,
    role,
    expires: new Date(expires).toISOString(),
    usesLeft: uses,
    created: timestamp(context.clock),
  }
  await context.transactions.run([TOKENS_LOCK], () => decideToken(context, record))
  return { id: record.id, token: created.token, role, expires: record.expires }
}

/** Used-up tokens whose records are kept until they expire, so that a further use is refused with the reason. */
const TOKENS_USED_UP_KEPT = 256

/** 9999-12-31T23:59:59.999Z: RFC 3339 has four digits for a year. */
const LAST_MOMENT_MS = 253_402_300_799_999

function decideToken({ store, clock }: ClusterContext, record: TokenRecord): Decision<null> {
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
    throw new OvlError("tokens_exhausted", `the cluster has ${TOKENS_MAX} tokens, which is the limit`, {
      kind: "conflict",
      hint,
    })
  }
  return {
    compare: absent("tokens", record),
    operations: [...writeRecord("tokens", record), ...expired.slice(0, TOKENS_EXPIRED_PER_CALL_MAX).map(remove)],
    result: null,
  }
}

/** The valid tokens, newest last. */
export function listTokens({ store, clock }: ClusterContext): TokenView[] {
  const valid = [...allRecords(store, "tokens")].filter((token) => whyExpired(token, clock.now()) === null)
  return valid.sort((a, b) => (a.created < b.created ? -1 : 1)).map(({ hash: _, ...view }) => view)
}

/** Errors: `token_unknown` (not_found). */
export async function removeToken({ store, transactions }: ClusterContext, id: string): Promise<void> {
  await transactions.run([TOKENS_LOCK], () => {
    const token = readRecord(store, "tokens", id)
    if (token) return { compare: [], operations: deleteRecord("tokens", token), result: null }
    throw new OvlError("token_unknown", `token ${id}: not found`, { kind: "not_found", hint: "see ovl token ls" })
  })
}

/**
 * The record of a token, and the revision to compare when it is used.
 * Errors, all forbidden: token_malformed; token_unknown, also for a wrong secret; token_expired, also when used up.
 */
export function validToken(
  { store, clock }: ClusterContext,
  text: string,
): { token: TokenRecord; modRevision: number } {
  const { id, secret } = parseToken(text)
  const { value: token, modRevision } = versionedRecord(store, "tokens", id)
  if (!token || !secretMatches(secret, token.hash)) {
    const hint = "it was removed or belongs to another cluster; create one with ovl token create"
    throw new OvlError("token_unknown", "token: unknown to this cluster", { kind: "forbidden", hint })
  }
  const why = whyExpired(token, clock.now())
  if (why === null) return { token, modRevision }
  throw new OvlError("token_expired", `token ${id}: ${why}`, {
    kind: "forbidden",
    hint: "create a new one with ovl token create",
  })
}

function whyExpired(token: TokenRecord, now: number): string | null {
  if (Date.parse(token.expires) <= now) return `expired at ${token.expires}`
  return token.usesLeft === 0 ? "used up" : null
}

function specInvalid(field: string, why: string): OvlError {
  return new OvlError("token_spec_invalid", `token: ${field} ${why}`, {
    kind: "usage",
    hint: "for example: --ttl 24h --uses 3",
  })
}
