/**
 * Preshared tokens, which are chosen before their cluster exists: `ovl3.<expiry>.<secret>`. Such a token cannot name the
 * cluster's authority, so it is never sent. Both sides of a join prove that they have it instead. The expiry is part of
 * the hashed text, so that no later start can extend it.
 */
import { createHmac } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import type { Random } from "../../base/random.ts"
import { hashSecret, secretMatches } from "./join-token.ts"

export interface PresharedToken {
  id: string
  /** The SHA-256 of the token, which the store keeps. It is the key of the proofs, and as secret as the token. */
  hash: string
  /** The expiry in the format of RFC 3339. */
  expires: string
}

const ID_CHARS = 12
const SECRET_BYTES = 32
/** A false server can test guesses against a proof offline. This many hexadecimal digits have 128 bits. */
const SECRET_MIN_CHARS = 32
/** A secret with fewer different characters is a placeholder, such as `xxxx...`. */
const SECRET_MIN_DISTINCT_CHARS = 8
const PATTERN = /^ovl3\.([^.]*)\.(.*)$/s
const EXPIRY = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/

/** Returns a new token that expires at `expiresMs`, rounded up to a whole second. */
export function generatePresharedToken(random: Random, expiresMs: number): string {
  const expiry = new Date(Math.ceil(expiresMs / 1_000) * 1_000).toISOString().replace(/[-:]|\.000/g, "")
  return `ovl3.${expiry}.${Buffer.from(random.bytes(SECRET_BYTES)).toString("base64url")}`
}

/** Parses a token, ignoring surrounding white space. Throws `token_malformed`, which quotes no part of the text. */
export function parsePresharedToken(text: string): PresharedToken {
  const [token, expiry = "", secret = ""] = PATTERN.exec(text.trim()) ?? []
  if (token === undefined) throw malformed("it does not have the form ovl3.EXPIRY.SECRET")
  const expires = expiry.replace(EXPIRY, "$1-$2-$3T$4:$5:$6.000Z")
  if (!EXPIRY.test(expiry) || new Date(expires).toJSON() !== expires)
    throw malformed("its expiry is not a time in UTC such as 20270131T120000Z")
  if (/[^\w-]/.test(secret)) throw malformed("its secret may have only letters, digits, '-' and '_'")
  if (secret.length < SECRET_MIN_CHARS)
    throw malformed(`its secret has ${secret.length} characters, and needs at least ${SECRET_MIN_CHARS}`)
  if (new Set(secret).size < SECRET_MIN_DISTINCT_CHARS) throw malformed("its secret is not random")
  const hash = hashSecret(token)
  return { id: hashSecret(`id.${hash}`).slice(0, ID_CHARS), hash, expires }
}

function malformed(why: string): OvlError {
  return new OvlError("token_malformed", `preshared token: ${why}`, { hint: "`ovl token generate` prints one" })
}

/** Throws `token_expired` (forbidden) if the token has expired by this host's clock. */
export function requireUnexpired({ id, expires }: PresharedToken, nowMs: number): void {
  if (nowMs < Date.parse(expires)) return
  const clock = `this host's clock shows ${new Date(nowMs).toISOString()}`
  throw new OvlError("token_expired", `token ${id}: expired at ${expires}; ${clock}`, {
    hint: "to join a running cluster, use a token of `ovl token create`; for a new cluster, one of `ovl token generate`",
  })
}

type Side = "host" | "server"

/**
 * Returns one side's proof that it has the token. `binding` is the channel binding of the TLS connection, so the proof
 * cannot be relayed to another connection. `side` keeps the proof from being reflected to its sender.
 */
export function tokenProof({ hash }: Pick<PresharedToken, "hash">, side: Side, binding: string): string {
  return createHmac("sha256", Buffer.from(hash, "hex")).update(`ovl join ${side} ${binding}`).digest("hex")
}

/** Checks a proof in constant time. */
export function isTokenProof(
  proof: unknown,
  token: Pick<PresharedToken, "hash">,
  side: Side,
  binding: string,
): boolean {
  return typeof proof === "string" && secretMatches(proof, hashSecret(tokenProof(token, side, binding)))
}
