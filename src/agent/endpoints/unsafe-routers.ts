/**
 * Reports the routers of this node that are between networks that must stay apart, so that their routes go down. The leader
 * refuses such an endpoint if it can, but Docker tells a container's name and namespace only when its interface works.
 */
import { messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { endpointsBeside, isNamedRouter, routerConflict } from "../../model/routing/router-networks.ts"
import type { AgentContext, Component } from "../components.ts"

const RETRY_MS = 1_000

export function unsafeRouters({
  clusterState,
  nodeId,
  cluster,
  clock,
  log,
}: Pick<AgentContext, "clusterState" | "nodeId" | "cluster" | "clock" | "log">): Component {
  const report = async (): Promise<JobResult> => {
    const updates = clusterState.endpointsOfNode(nodeId).flatMap((each) => {
      const isUnsafeRouter =
        isNamedRouter(clusterState, each) &&
        routerConflict(clusterState, each, endpointsBeside(clusterState, each)) !== null
      return isUnsafeRouter === (each.isUnsafeRouter ?? false) ? [] : { id: each.id, isUnsafeRouter }
    })
    if (updates.length === 0) return "done"
    try {
      await cluster.updateEndpoints(updates.slice(0, ENDPOINTS_PER_CALL_MAX))
      return "done"
    } catch (error) {
      log.debug("unsafe routers not reported, will retry", { why: messageOf(error) })
      return "again"
    }
  }
  const job = new Job(report, { retry: { clock, ms: RETRY_MS } })
  return {
    applyBatch({ snapshot, changes }: ChangeBatch) {
      const hasRoutes = clusterState.records("routes").size > 0
      // The removal of an endpoint does not name its node, so it may concern this one.
      const isRelevant = changes.some(
        ({ type, value }) =>
          type === "route" ||
          (type === "network" && hasRoutes) ||
          (type === "endpoint" && hasRoutes && (value?.nodeId ?? nodeId) === nodeId),
      )
      if (snapshot || isRelevant) job.request()
    },
    close: () => job.close(),
  }
}
