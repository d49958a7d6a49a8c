/** `ovl leave`: ends this node's workloads and takes it out of the cluster. */
import { asOvlError, OvlError } from "../base/errors.ts"
import { checkQuorumWithout } from "../cluster/servers/servers.ts"
import type { EndpointManager } from "../agent/endpoints/endpoint-manager.ts"
import type { LocalNode } from "../agent/node-api.ts"
import type { MemberWithdrawals } from "../agent/services/withdrawal.ts"
import type { WorkloadManager } from "../agent/workload/workload-manager.ts"
import type { Problem } from "../model/problem.ts"

interface Parts {
  workloads: Pick<WorkloadManager, "removeAll">
  endpoints: Pick<EndpointManager, "withdrawAll">
  memberWithdrawals: Pick<MemberWithdrawals, "withdrawNode">
}

/**
 * Removes this node's workloads, endpoints and identity. It asks the cluster first, and removes nothing before the
 * cluster has agreed. Resolves with a warning for each workload that had to be killed. Errors: last_server,
 * quorum_would_be_lost (conflict), and the cluster's errors.
 */
export async function leaveCluster(
  node: LocalNode,
  { workloads, endpoints, memberWithdrawals }: Parts,
): Promise<Problem[]> {
  if (node.role === "server") await checkServerMayLeave(node)
  else await node.cluster.info()
  await memberWithdrawals.withdrawNode()
  const warnings = await workloads.removeAll()
  await endpoints.withdrawAll()
  await node.cluster.removeNode({ id: node.id, leave: true }).catch(async (thrown) => {
    if (!(await wasRemoved(node, asOvlError(thrown)))) throw thrown
  })
  return warnings
}

/**
 * Whether the removal of this node was carried out although the request failed. A removed server may be disconnected
 * before the answer arrives.
 */
async function wasRemoved(node: LocalNode, { code }: OvlError): Promise<boolean> {
  if (code === "not_member") return true
  if (node.role !== "server" || code !== "outcome_unknown") return false
  return node.cluster.raft().then(
    ({ servers }) => !servers.some(({ id, state }) => id === node.id && state !== "leaving"),
    (thrown) => asOvlError(thrown).code === "not_member",
  )
}

async function checkServerMayLeave(node: LocalNode): Promise<void> {
  const view = await node.cluster.raft()
  if (!view.servers.some(({ id }) => id !== node.id))
    throw new OvlError("last_server", `cannot leave: ${node.name} is the cluster's only server`, {
      hint: "let the other nodes leave first; `ovl down --all` on this node then stops its workloads and deletes the cluster with all its data; `ovl backup save FILE` keeps a copy",
    })
  checkQuorumWithout(view, node.id)
}
