/** The calls that show and change the servers: rows of `METHODS`. */
import * as z from "zod"
import { PEER_CALL_TIMEOUT_MS } from "../../base/limits.ts"
import { MEMBER_CHANGE_WAIT_MS } from "../limits.ts"
import { raftViewSchema } from "../../model/store/raft.ts"
import { idSchema as id, method, revisionAnswer } from "../rpc/schemas.ts"

export const SERVER_METHODS = {
  /** The servers, as their leader sees them. */
  raft: method({ requires: "node", params: z.null(), answer: raftViewSchema, decidedBy: "view", repeatable: true }),
  /**
   * Answers if the store has taken a write within `maxAgeMs`, or takes one now that changes nothing. Errors: those of a
   * write.
   */
  probeStore: method({
    requires: "node",
    params: z.strictObject({ maxAgeMs: z.number().nonnegative() }),
    answer: z.null(),
    repeatable: true,
    // A slow disk must not count as one that stores nothing.
    durationMs: () => PEER_CALL_TIMEOUT_MS,
  }),
  /**
   * Transfers leadership to a voter, or to the most up-to-date voter if `nodeId` is null. Answers with the new leader's
   * id. Errors: node_not_found, not_a_voter (conflict), transfer_failed (unavailable).
   */
  transferLeader: method({
    requires: "admin",
    params: z.strictObject({ nodeId: id.nullable() }),
    answer: z.object({ leader: z.string() }),
    durationMs: () => MEMBER_CHANGE_WAIT_MS,
  }),
  /**
   * Removes a server from Raft, and from the cluster as `removeNode` does. It also works for a server in Raft's
   * configuration that has no node record any more. Errors: node_not_found; not_a_server, last_server,
   * quorum_would_be_lost (conflict).
   */
  removeServer: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    durationMs: () => MEMBER_CHANGE_WAIT_MS,
  }),
}
