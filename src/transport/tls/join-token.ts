/**
 * Join tokens: `ovl1.<authority>.<id>.<secret>`. `authority` is the SHA-256 of the authority's certificate in base64url,
 * by which a joining node verifies the cluster before it sends the token. `id` is the token's key in the store, which
 * keeps only a hash of `secret`. Secrets are long and random, so that a plain hash is sufficient.
 */
import { createHash, timingSafeEqual } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import { fingerprint } from "./certificates.ts"

export interface Token {
  /** SHA-256 of the authority's certificate, 64 hexadecimal digits. */
  authority: string
  id: string
  secret: string
}

export interface NewToken extends Token {
  /** The complete token, which is shown to the user once. */
  token: string
  /** The hash that is stored instead of the secret. */
  hash: string
}

const VERSION = "ovl1"
const ID_CHARS = 12
const SECRET_BYTES = 24
const PATTERN = /^ovl1\.([A-Za-z0-9_-]{43})\.([0-9a-f]{12})\.([A-Za-z0-9_-]{32})$/

/** Creates a token for the cluster of this authority. */
export function makeToken(caPem: string, random: Random): NewToken {
  const authority = fingerprint(caPem)
  const id = randomHex(random, ID_CHARS)
  const secret = Buffer.from(random.bytes(SECRET_BYTES)).toString("base64url")
  const first = Buffer.from(authority, "hex").toString("base64url")
  return { authority, id, secret, token: [VERSION, first, id, secret].join("."), hash: hashSecret(secret) }
}

/** Parses a token, ignoring surrounding white space. Throws `token_malformed`. */
export function parseToken(text: string): Token {
  const [, authority, id, secret] = PATTERN.exec(text.trim()) ?? []
  if (authority === undefined || id === undefined || secret === undefined) {
    throw new OvlError("token_malformed", "token: not a complete join token", {
      kind: "forbidden",
      hint: "copy the whole output of `ovl token create`; it begins with ovl1.",
    })
  }
  return { authority: Buffer.from(authority, "base64url").toString("hex"), id, secret }
}

/** The stored hash of a secret: SHA-256, 64 hexadecimal digits. */
export function hashSecret(secret: string): string {
  return createHash("sha256").update(secret).digest("hex")
}

/** Compares a secret with a stored hash in constant time. */
export function secretMatches(secret: string, hash: string): boolean {
  const actual = Buffer.from(hashSecret(secret), "hex")
  const stored = Buffer.from(hash, "hex")
  return actual.length === stored.length && timingSafeEqual(actual, stored)
}
