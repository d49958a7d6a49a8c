/** The calls that keep a node alive: rows of `METHODS`. */
import * as z from "zod"
import { HEARTBEATS_PER_CALL_MAX } from "../limits.ts"
import { pendingRequestsSchema } from "../requests/methods.ts"
import { idSchema as id, method, textSchema as text } from "../rpc/schemas.ts"

/**
 * The time limit of `announceNode`, during which the leader may wait for a heartbeat of another instance of the node.
 */
const ANNOUNCE_MAX_MS = 4_000

const announcementSchema = z.strictObject({
  nodeId: id,
  /** 32 hexadecimal digits, random for each start of the daemon. */
  instance: z.string().regex(/^[0-9a-f]{32}$/),
  address: text,
  bootId: text,
})

export const LIVENESS_METHODS = {
  /**
   * The heartbeat, which keeps the node alive for NODE_LEASE_TTL_MS. The answer has the requests of other nodes that this
   * node has not answered yet. The call names the running instance of the daemon, and so refuses a machine that runs
   * with a copy of the node's data while the original sends heartbeats. Errors: node_not_found, not_member,
   * node_running_elsewhere (conflict).
   */
  announceNode: method({
    requires: "node",
    params: announcementSchema,
    answer: pendingRequestsSchema,
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
    durationMs: () => ANNOUNCE_MAX_MS,
  }),
  /**
   * Passes on the heartbeats that the server `via` has collected, and renews the leases of the nodes that need nothing
   * else. `declined` lists the other nodes, each of which needs its own `announceNode`.
   */
  announceNodes: method({
    requires: "server",
    params: z.strictObject({ via: id, announcements: z.array(announcementSchema).max(HEARTBEATS_PER_CALL_MAX) }),
    answer: z.object({ declined: z.array(id) }),
    repeatable: true,
  }),
}
