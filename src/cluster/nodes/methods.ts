/** The calls that admit, change and remove nodes: rows of `METHODS`. */
import * as z from "zod"
import { portSchema } from "../../model/field-schemas.ts"
import { CLIENT_PROBE_MS, MEMBER_CHANGE_WAIT_MS } from "../limits.ts"
import { HOST_RANGES_PER_FAMILY_MAX } from "../../model/addresses/subnet-choice.ts"
import { NODE_TENANTS_MAX } from "../../model/nodes/node.ts"
import { tunnelFactsSchema } from "../../model/tunnel/schemas.ts"
import { isHostPort } from "../../transport/address.ts"
import {
  idSchema as id,
  method,
  REMOVAL_MAX_MS,
  revisionAnswer,
  revisionSchema as revision,
  textSchema as text,
  joinAnswerSchema,
  joinRequestSchema,
  nodeFactsSchema,
} from "../rpc/schemas.ts"

/** The limit is above the number of addresses that a node record can hold. */
const PROBED_ADDRESSES_MAX = 32

const addressRange = z.tuple([z.int(), z.int()]).refine(([first, last]) => first <= last)

export const NODE_METHODS = {
  /**
   * Stores the facts that a node reports about itself. Errors: node_not_found, not_member (forbidden), address_taken.
   */
  updateNode: method({
    requires: "tenant",
    params: z.strictObject({ id, facts: nodeFactsSchema }),
    answer: revisionAnswer,
    repeatable: true,
    nodes: (params) => [params.id],
  }),
  /** Stores the addresses that the node's host uses. */
  reportRanges: method({
    requires: "node",
    params: z.strictObject({ id, ranges: z.array(addressRange).max(2 * HOST_RANGES_PER_FAMILY_MAX) }),
    answer: revisionAnswer,
    repeatable: true,
    nodes: (params) => [params.id],
  }),
  /**
   * Limits a node to these tenants, and removes its records of other tenants. If `tenants` is null, makes the node an
   * administrator. `by` is the requesting node. Errors: see `nodes/node-access.ts`.
   */
  setNodeAccess: method({
    requires: "admin",
    params: z.strictObject({ id, tenants: z.array(text).min(1).max(NODE_TENANTS_MAX).nullable(), by: id }),
    answer: z.object({ removedEndpoints: z.int(), revision }),
    repeatable: true,
    nodes: ({ by }) => [by],
    durationMs: () => MEMBER_CHANGE_WAIT_MS,
  }),
  /**
   * Records the calling client as a server, and signs a server's certificate for its key, if the leader can connect to
   * it at one of `addresses` or `allowUnreachable` is set. It requires what the creation of a server's token does.
   * Errors: see `nodes/promotion.ts`.
   */
  promoteNode: method({
    requires: "admin",
    params: z.strictObject({
      id,
      csrPem: joinRequestSchema.shape.csrPem,
      peerPort: portSchema,
      addresses: z.array(text.refine(isHostPort)).min(1).max(PROBED_ADDRESSES_MAX),
      etcd: joinRequestSchema.shape.etcd,
      allowUnreachable: z.boolean().optional(),
      /** The `demotions` of the record that the node has seen. */
      demotions: z.int().optional(),
    }),
    answer: z.object({ certPem: z.string(), revision }),
    repeatable: true,
    nodes: (params) => [params.id],
    durationMs: () => CLIENT_PROBE_MS,
  }),
  /** Takes a server out of Raft, and records it as a client. Errors: see `nodes/demotion.ts`. */
  demoteNode: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    repeatable: true,
    durationMs: () => 2 * MEMBER_CHANGE_WAIT_MS,
  }),
  /**
   * Signs a client's certificate for a server that has been demoted since it had these `demotions`. Otherwise the
   * answer has none.
   */
  certifyDemoted: method({
    requires: "server",
    params: z.strictObject({ id, csrPem: joinRequestSchema.shape.csrPem, demotions: z.int() }),
    answer: z.object({ certPem: z.string().nullable() }),
    decidedBy: "any",
    repeatable: true,
  }),
  /**
   * Records the node's WireGuard keys, and assigns its tunnel address the first time; null `facts` remove keys and
   * address. Errors: node_not_found, not_member, tunnel_key_taken.
   */
  updateTunnel: method({
    requires: "node",
    params: z.strictObject({ id, facts: tunnelFactsSchema.nullable() }),
    answer: revisionAnswer,
    repeatable: true,
    nodes: (params) => [params.id],
  }),
  /** Asks a node to change its WireGuard key. Errors: node_not_found, not_member, tunnel_missing, rotation_refused. */
  requestKeyRotation: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
  }),
  /** Sets whether new networks are secure by default. A client node may only switch this on. */
  setSecureByDefault: method({
    requires: "admin",
    params: z.strictObject({ enabled: z.boolean() }),
    answer: revisionAnswer,
    repeatable: true,
  }),
  /** The source address of the caller's connection, as the server sees it; null without a connection. */
  sourceAddress: method({
    requires: "node",
    params: z.null(),
    answer: z.object({ address: z.string().nullable() }),
    decidedBy: "any",
    repeatable: true,
  }),
  /**
   * Removes a node from the cluster: a server leaves Raft first, then the node's endpoints are withdrawn. If `leave` is
   * set, the record stays with state `left`; otherwise the record is deleted and the node's certificate is refused.
   * Errors: node_not_found, last_server, quorum_would_be_lost (conflict).
   */
  removeNode: method({
    requires: "tenant",
    params: z.strictObject({ id, leave: z.boolean() }),
    answer: revisionAnswer,
    nodes: (params) => (params.leave ? [params.id] : []),
    durationMs: () => MEMBER_CHANGE_WAIT_MS + REMOVAL_MAX_MS,
  }),
  /**
   * Adds a node to the cluster. The call needs no certificate, and only a server answers it. A repeated
   * request gets the same answer. Errors: token_*, name_taken (conflict), address_taken.
   */
  join: method({
    requires: "nothing",
    params: joinRequestSchema,
    answer: joinAnswerSchema,
    repeatable: true,
  }),
}
