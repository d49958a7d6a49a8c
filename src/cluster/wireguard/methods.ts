/** The calls about WireGuard clients: rows of `METHODS`. */
import * as z from "zod"
import { serverConfigSchema } from "../../model/wireguard/server-config.ts"
import { idSchema as id, method, revisionAnswer, revisionSchema } from "../rpc/schemas.ts"

export const WIREGUARD_METHODS = {
  /**
   * Stores a node's key, port and public address for the clients of one network. The called server makes an ordinary
   * write to the store. Errors: network_not_found, also for a tenant that
   * the node does not serve; node_not_found, not_member.
   */
  saveServerConfig: method({
    requires: "node",
    params: z.strictObject({ nodeId: id, config: serverConfigSchema }),
    answer: revisionAnswer,
    decidedBy: "any",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** Returns what the node has stored with `saveServerConfig`. Errors: no_leader. */
  loadServerConfig: method({
    requires: "node",
    params: z.strictObject({ nodeId: id, networkId: id }),
    answer: z.object({ config: serverConfigSchema.nullable() }),
    decidedBy: "any",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * Removes a WireGuard client of any node, and ignores a missing one. `lacksTakeover` is true if the limit on
   * takeovers is reached, so that the node cannot confirm the removal. Errors: forbidden, for an endpoint of another
   * kind.
   */
  revokeClient: method({
    requires: "admin",
    params: z.strictObject({ id, by: id }),
    answer: z.object({ revision: revisionSchema, lacksTakeover: z.boolean() }),
    repeatable: true,
    nodes: ({ by }) => [by],
  }),
}
