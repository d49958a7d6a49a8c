/** Waits until the nodes have applied a change of networks, rules or services. */
import { sleep } from "../../base/clock.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { membersOf, NOT_CHECKED } from "../../model/services/members.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import type { ClusterContext } from "../context.ts"
import { FIRST_CHECKS_WAIT_MS, STAGE_WAIT_MS } from "../limits.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import type { ConvergenceTracker } from "./convergence.ts"

const FIRST_CHECKS_POLL_MS = 5

/**
 * Waits for the nodes and for the services' first checks, and names the nodes that lag or have failed. `current`
 * returns all records, as the store has them.
 */
export async function awaitChange(
  { clock, store, clusterState: current }: ClusterContext,
  convergence: ConvergenceTracker,
  { networkIds, tenant, nodeIds, serviceIds, revision, timeoutMs }: Params<"awaitChange">,
): Promise<Answer<"awaitChange">> {
  if (store.revision < revision) await store.barrier()
  const listed = nodeIds && new Set(nodeIds)
  const isExempt = (id: string) =>
    listed?.has(id) === false || (tenant !== undefined && !mayServe(current().nodes.get(id) ?? {}, tenant))
  let lagging = await convergence.wait(networkIds, revision, timeoutMs, isExempt)
  const waitWhile = async (isPending: (clusterState: ClusterState, id: string) => boolean, ms: number) => {
    const deadline = clock.monotonic() + ms
    for (const id of serviceIds)
      while (clock.monotonic() < deadline && isPending(current(), id)) await sleep(clock, FIRST_CHECKS_POLL_MS)
  }
  await waitWhile((clusterState, id) => clusterState.records("services").get(id)?.previous !== undefined, STAGE_WAIT_MS)
  await waitWhile(awaitsCheck, FIRST_CHECKS_WAIT_MS)
  // By now the nodes have stored what follows from the change: the labels that it selects, and the results of checks.
  // The second wait covers these later revisions.
  const latest = current().revision
  if (lagging.length === 0) lagging = await convergence.wait(networkIds, latest, timeoutMs, isExempt)
  const clusterState = current()
  const concerned = new Set(networkIds?.flatMap((id) => [...clusterState.nodesOf(id)]) ?? clusterState.nodes.keys())
  const hasFailed = (id: string) => !clusterState.alive.has(id) && clusterState.nodes.get(id)?.state === "member"
  const failed = [...concerned].filter((id) => hasFailed(id) && !isExempt(id))
  const names = (ids: string[]) => ids.map((id) => clusterState.nameOf("nodes", id)).sort()
  return { lagging: names(lagging), failed: names(failed), revision: latest }
}

function awaitsCheck(clusterState: ClusterState, id: string): boolean {
  const service = clusterState.records("services").get(id)
  const members = service ? membersOf(clusterState, service) : []
  return members.some(({ output, endpoint }) => output === NOT_CHECKED && clusterState.alive.has(endpoint.nodeId))
}
