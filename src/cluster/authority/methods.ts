/** The calls that replace the certificate authority: rows of `METHODS`. */
import * as z from "zod"
import { UNAUTHENTICATED_FRAME_MAX_BYTES } from "../../base/limits.ts"
import { LEFT_OUT_MAX, rotationRecordSchema, rotationViewSchema } from "../../model/nodes/authority.ts"
import { idSchema, method } from "../rpc/schemas.ts"

/**
 * How long the start of a rotation waits for a heartbeat from every node. It exceeds the interval between heartbeats.
 */
export const ROLL_CALL_MS = 5_000

const byOwnNode = {
  requires: "node",
  repeatable: true,
  nodes: ({ nodeId }: { nodeId: string }) => [nodeId],
} as const

export const AUTHORITY_METHODS = {
  /**
   * Begins a rotation, or leaves further nodes out of the running rotation. `from` is the fingerprint of the authority
   * that is being replaced. Errors: rotation_refused.
   */
  rotateAuthority: method({
    requires: "admin",
    params: z.strictObject({ without: z.array(idSchema).max(LEFT_OUT_MAX), dryRun: z.boolean() }),
    answer: z.object({ tokens: z.int(), from: z.string() }),
    repeatable: true,
    durationMs: () => ROLL_CALL_MS,
  }),
  /**
   * Returns the state of a rotation. `waiting` has the ids of the nodes that have not confirmed the current step, and
   * is null if no rotation is running.
   */
  rotationProgress: method({
    requires: "admin",
    params: z.null(),
    answer: rotationViewSchema.omit({ rotated: true, tokens: true }).extend({ waiting: z.array(idSchema).nullable() }),
    repeatable: true,
  }),
  /**
   * Records the hash of the node's public key, unless a key is recorded already, and confirms the step of an authority
   * rotation whose id is `round`. The answer has the fingerprint of the authority in force. Errors: node_key_differs
   * (conflict).
   */
  reportKey: method({
    ...byOwnNode,
    params: z.strictObject({ nodeId: idSchema, key: z.hash("sha256"), round: z.string().max(64).nullable() }),
    answer: z.object({ authority: z.string(), rotation: rotationRecordSchema.nullable() }),
  }),
  /** Signs a node's certificate with the new authority. Errors: rotation_refused (conflict), request_invalid. */
  renewCertificate: method({
    ...byOwnNode,
    params: z.strictObject({ nodeId: idSchema, csrPem: z.string().max(UNAUTHENTICATED_FRAME_MAX_BYTES) }),
    answer: z.object({ certPem: z.string(), caPem: z.string() }),
  }),
}
