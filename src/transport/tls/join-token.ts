/**
 * Join tokens: `ovl1.<authority>.<id>.<secret>`. `authority` is the SHA-256 of the authority's certificate in
 * base64url, by which a joining node verifies the cluster before it sends the token. `id` is the token's key in the
 * store, which keeps only a hash of `secret`. Secrets are long and random, so that a plain hash is sufficient. Tokens
 * for the API, for limited nodes and for joins alone begin with `ovl2`, which is part of their hash.
 */
import { timingSafeEqual } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import { isPresharedToken } from "../../model/nodes/tokens.ts"
import { fingerprint } from "./certificates.ts"

export interface Token {
  /** SHA-256 of the authority's certificate, 64 hexadecimal digits. */
  authority: string
  id: string
  /** The text whose hash is stored: the token's secret, with the prefix `ovl2.` for a restricted token. */
  secret: string
}

export interface NewToken extends Token {
  /** The complete token, which is shown to the user once. */
  token: string
  /** The hash that is stored instead of the secret. */
  hash: string
}

const ID_CHARS = 12
const SECRET_BYTES = 24
const PATTERN = /^ovl[12]\.([A-Za-z0-9_-]{43})\.([0-9a-f]{12})\.([A-Za-z0-9_-]{32})$/

/** Creates a token for the cluster of this authority. */
export function makeToken(caPem: string, random: Random, isRestricted = false): NewToken {
  const authority = fingerprint(caPem)
  const id = randomHex(random, ID_CHARS)
  const secret = Buffer.from(random.bytes(SECRET_BYTES)).toString("base64url")
  const first = Buffer.from(authority, "hex").toString("base64url")
  const token = [isRestricted ? "ovl2" : "ovl1", first, id, secret].join(".")
  const parts = parseToken(token)
  return { ...parts, token, hash: hashSecret(parts.secret) }
}

/** Parses a token, ignoring surrounding white space. Throws `token_malformed`, or `token_role` if it is preshared. */
export function parseToken(text: string): Token {
  if (isPresharedToken(text))
    throw new OvlError("token_role", "token: a preshared token only joins nodes", {
      hint: "create one for the API: ovl token create --access read",
    })
  const [, authority, id, secret] = PATTERN.exec(text.trim()) ?? []
  if (authority === undefined || id === undefined || secret === undefined) {
    throw new OvlError("token_malformed", "token: not a complete join token", {
      hint: "copy the whole output of `ovl token create`; it begins with ovl1. or ovl2.",
    })
  }
  const hashed = isRestrictedToken(text) ? `ovl2.${secret}` : secret
  return { authority: Buffer.from(authority, "base64url").toString("hex"), id, secret: hashed }
}

/** Returns the text that is hashed for a join-only token. Stored hashes depend on the prefix. */
export function joinOnlySecret(secret: string): string {
  return `join-only.${secret}`
}

/** Whether the text begins like a token for the API, for limited nodes or for joins alone. */
export function isRestrictedToken(text: string): boolean {
  return text.trimStart().startsWith("ovl2.") || isPresharedToken(text)
}

/** The stored hash of a secret: SHA-256, 64 hexadecimal digits. */
export function hashSecret(secret: string): string {
  return Bun.SHA256.hash(secret, "hex")
}

/** Compares a secret with a stored hash in constant time. */
export function secretMatches(secret: string, hash: string): boolean {
  const actual = Buffer.from(hashSecret(secret), "hex")
  const stored = Buffer.from(hash, "hex")
  return actual.length === stored.length && timingSafeEqual(actual, stored)
}
