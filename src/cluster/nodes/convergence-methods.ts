/** The calls that report and await what the nodes have programmed: rows of `METHODS`. */
import * as z from "zod"
import { FIRST_CHECKS_WAIT_MS, STAGE_WAIT_MS, NETWORKS_MAX, REPORTS_PER_CALL_MAX } from "../limits.ts"
import { SERVICES_MAX } from "../../model/services/settings.ts"
import { idSchema as id, method, revisionSchema as revision } from "../rpc/schemas.ts"

/** The longest wait for other nodes to program a change. */
const PROGRAMMED_WAIT_MAX_MS = 60_000

/** The most nodes that one wait can list. */
export const AWAITED_NODES_MAX = 1_024

const waitMs = z.number().min(0).max(PROGRAMMED_WAIT_MAX_MS)

export const CONVERGENCE_METHODS = {
  /**
   * Waits like `awaitProgrammed`, but includes the calling node, and waits for all nodes if `networkIds` is null. It
   * also waits briefly for the first checks of the services' members. `failed` names the failed nodes, which are not
   * waited for.
   */
  awaitChange: method({
    requires: "admin",
    params: z.strictObject({
      networkIds: z.array(id).max(NETWORKS_MAX).nullable(),
      /** If set, limited nodes that do not serve this tenant are not waited for. */
      tenant: z.string().optional(),
      /** If set, other nodes are not waited for. */
      nodeIds: z.array(id).max(AWAITED_NODES_MAX).optional(),
      serviceIds: z.array(id).max(SERVICES_MAX),
      revision,
      timeoutMs: waitMs,
    }),
    answer: z.object({ lagging: z.array(z.string()), failed: z.array(z.string()), revision }),
    repeatable: true,
    durationMs: ({ serviceIds, timeoutMs }) =>
      (serviceIds.length > 0 ? STAGE_WAIT_MS : 0) + FIRST_CHECKS_WAIT_MS + 2 * timeoutMs,
  }),
  /**
   * Resolves when every live node that has one of the networks has programmed `revision` into its kernel. `lagging`
   * names the nodes that have not done so within `timeoutMs`.
   */
  awaitProgrammed: method({
    requires: "tenant",
    params: z.strictObject({
      networkIds: z.array(id).max(NETWORKS_MAX),
      revision,
      timeoutMs: waitMs,
      /** The node that need not be waited for. Defaults to the calling node. */
      asker: id.optional(),
    }),
    answer: z.object({ lagging: z.array(z.string()) }),
    repeatable: true,
    nodes: ({ asker }) => (asker === undefined ? [] : [asker]),
    durationMs: ({ timeoutMs }) => timeoutMs,
  }),
  /** Reports that the node has programmed everything up to `revision` into its kernel. */
  reportProgrammed: method({
    requires: "node",
    params: z.strictObject({ nodeId: id, revision }),
    answer: z.null(),
    decidedBy: "any",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** Forwards to the leader the `reportProgrammed` calls that a server has received. */
  reportsProgrammed: method({
    requires: "server",
    params: z.strictObject({ reports: z.array(z.tuple([id, revision])).max(REPORTS_PER_CALL_MAX) }),
    answer: z.null(),
  }),
}
