/** The replacement of the cluster's certificate authority. docs/development/internals/authority.md has the protocol. */
import * as z from "zod"

/** The id of the only record. */
export const ROTATION_ID = "authority"
/** Nodes that one call may leave out. */
export const LEFT_OUT_MAX = 1_024

/**
 * A step ends when every node has confirmed it. `pin`: a certificate of the old authority counts only with the node's
 * recorded key. `trust`: a node gets a new certificate and trusts both authorities. `use`: it presents the new one.
 */
const ROTATION_STEPS = ["pin", "trust", "use"] as const

export const rotationRecordSchema = z.object({
  id: z.literal(ROTATION_ID),
  step: z.enum(ROTATION_STEPS),
  /** Random, and new with each change of the record. A confirmation names it. */
  round: z.string(),
  /** Fingerprints of the old authority and, after `pin`, of the new one. */
  from: z.string(),
  to: z.string().optional(),
  /** By node id: the hash of the key of each server that takes part. */
  serverKeys: z.record(z.string(), z.string()),
})
export type RotationRecord = z.infer<typeof rotationRecordSchema>

/** The body of `POST /api/v1/authority/rotate`. */
export const rotationRequestSchema = z.strictObject({
  /** Names or ids of nodes that get no new certificate. */
  without: z.array(z.string()).max(LEFT_OUT_MAX).optional(),
  dryRun: z.boolean().optional(),
})
export type RotationRequest = z.infer<typeof rotationRequestSchema>

export const rotationViewSchema = z.object({
  /** False after a dry run. */
  rotated: z.boolean(),
  /** SHA-256 of the certificate of the authority that is now in force. */
  authority: z.string(),
  /** Names of the nodes with a new certificate, and of those that must join again. */
  nodes: z.array(z.string()),
  without: z.array(z.string()),
  /** The number of tokens that this request has ended. */
  tokens: z.int(),
  /** The URL of etcd, which has the new key too. */
  store: z.string().optional(),
})
export type RotationView = z.infer<typeof rotationViewSchema>
