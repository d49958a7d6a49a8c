/** The calls for tokens: rows of `METHODS`. */
import * as z from "zod"
import { tokenCreatedSchema, tokenViewSchema } from "../../model/nodes/node.ts"
import {
  idSchema as id,
  joinCredentialsSchema,
  method,
  textSchema as text,
  tokenRequestSchema,
} from "../rpc/schemas.ts"

export const TOKEN_METHODS = {
  createToken: method({
    requires: "admin",
    params: tokenRequestSchema,
    answer: tokenCreatedSchema,
  }),
  listTokens: method({
    requires: "admin",
    params: z.null(),
    answer: z.array(tokenViewSchema),
    repeatable: true,
  }),
  /** Returns the time on the leader's clock, by which tokens expire, in milliseconds since the epoch. */
  leaderTime: method({
    requires: "node",
    params: z.null(),
    answer: z.object({ now: z.number() }),
    repeatable: true,
  }),
  /**
   * Answers a host's proof of a preshared token with the server's proof. It needs no leader and admits no node, so the
   * token may have expired. Errors: token_unknown (forbidden).
   */
  proveToken: method({
    requires: "nothing",
    params: joinCredentialsSchema,
    answer: z.string(),
    decidedBy: "any",
    repeatable: true,
  }),
  /** Revokes a token by deleting its record. Errors: token_unknown (not_found). */
  removeToken: method({ requires: "admin", params: z.strictObject({ id }), answer: z.null() }),
  /**
   * Returns what a valid token may do in the API, without counting a use. Only a server of 0.6.0 reads `knowsAccess`.
   * Errors: token_malformed, token_unknown, token_expired, token_role (forbidden).
   */
  checkToken: method({
    requires: "tenant",
    params: z.strictObject({ token: text, knowsAccess: z.literal(true).optional() }),
    answer: tokenViewSchema.pick({ role: true, access: true, tenant: true }).extend({ expires: z.string().optional() }),
    repeatable: true,
  }),
}
