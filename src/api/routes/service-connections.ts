/** Adds up the connections that the nodes of a service's network have counted for its members. */
import type { ClusterState } from "../../model/cluster-state.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { RouteCall } from "../route.ts"
import { newProblem, type Problem, type WarningCode } from "../../model/problem.ts"
import { listOf } from "../../base/name-list.ts"

const COUNT_TIMEOUT_MS = 2_000
/** The most nodes that a warning names. */
const NAMED_MAX = 5

/**
 * Returns the counts by endpoint id, and warnings that name the nodes whose connections are missing. The cluster state
 * must have the endpoints of the service's network.
 */
export async function connectionsOf(
  { requests, share }: Pick<RouteCall, "requests" | "share">,
  clusterState: ClusterState,
  { id: serviceId, networkId, name }: ServiceRecord,
): Promise<{ counts: Map<string, number>; problems: Problem[] }> {
  const nodeIds = [...clusterState.nodesOf(networkId)]
  const options = { timeoutMs: COUNT_TIMEOUT_MS, share }
  const counts = new Map<string, number>()
  const lagging: string[] = []
  const failed: string[] = []
  while (nodeIds.length > 0) {
    const some = nodeIds.splice(0, REQUEST_NODES_MAX)
    for (const [nodeId, result] of await requests.call(some, "connections", { networkId, serviceId }, options)) {
      const missing = clusterState.alive.has(nodeId) ? lagging : failed
      if ("failure" in result) missing.push(`${clusterState.nameOf("nodes", nodeId)} (${result.failure})`)
      else for (const [id, count] of Object.entries(result.answer)) counts.set(id, (counts.get(id) ?? 0) + count)
    }
  }
  const warning = (code: WarningCode, nodes: string[]): Problem[] => {
    const message = `service ${name}: connections are not counted on ${listOf(nodes, NAMED_MAX)}`
    return nodes.length > 0 ? [newProblem(code, { message, hint: "ovl node ls" })] : []
  }
  return { counts, problems: [...warning("nodes_lagging", lagging), ...warning("nodes_failed", failed)] }
}
