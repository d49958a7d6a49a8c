/**
 * Reports the routers of this node that are between networks that must stay apart, so that their routes go down. The leader
 * refuses such an endpoint if it can, but Docker tells a container's name and namespace only when its interface works.
 */
import { messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { serversKnow } from "../../model/features.ts"
import { endpointsBeside, isNamedRouter, routerConflict } from "../../model/routing/router-networks.ts"
import type { AgentContext, Component } from "../components.ts"

const RETRY_MS = 1_000

export function unsafeRouters({
  catalog,
  nodeId,
  cluster,
  clock,
  log,
}: Pick<AgentContext, "catalog" | "nodeId" | "cluster" | "clock" | "log">): Component {
  const report = async (): Promise<JobResult> => {
    const updates = catalog.endpointsOfNode(nodeId).flatMap((each) => {
      const isUnsafeRouter =
        isNamedRouter(catalog, each) && routerConflict(catalog, each, endpointsBeside(catalog, each)) !== null
      return isUnsafeRouter === (each.isUnsafeRouter ?? false) ? [] : { id: each.id, isUnsafeRouter }
    })
    if (updates.length === 0 || !serversKnow(catalog.nodes.values(), "network_routes")) return "done"
    try {
      await cluster.updateEndpoints(updates.slice(0, ENDPOINTS_PER_CALL_MAX))
      return "done"
    } catch (error) {
      log.debug("unsafe routers not reported, will retry", { why: messageOf(error) })
      return "again"
    }
  }
  const job = new Job(clock, RETRY_MS, report)
  return {
    applyBatch({ snapshot, changes }: ChangeBatch) {
      const hasRoutes = catalog.records("routes").size > 0
      // A removal does not name its node.
      const isRelevant = changes.some(
        ({ type, value }) =>
          type === "route" || (type === "endpoint" && hasRoutes && (value?.nodeId ?? nodeId) === nodeId),
      )
      if (snapshot || isRelevant) job.request()
    },
    close: () => job.close(),
  }
}
