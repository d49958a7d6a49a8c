/** Restricts the agent's context to what a trace or a report of flows about one tenant may use. */
import type { ClusterStateReplica } from "../agent/cluster-state/replica.ts"
import type { AgentContext } from "../agent/components.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"

interface Sources extends AgentContext {
  replica: ClusterStateReplica
  requests: NodeRequests
}

export function tenantContext({ replica, requests, ...context }: Sources, tenant: string, share: string) {
  const completeClusterState = async (ids: readonly string[] | null = null) =>
    (await replica.completeClusterState(ids)).of(tenant)
  return {
    ...context,
    clusterState: context.clusterState.of(tenant),
    completeClusterState,
    requests: requests.of(share),
  }
}
