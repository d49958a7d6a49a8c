/** Waits until the nodes have followed a change of networks, rules or services. */
import { sleep } from "../../base/clock.ts"
import type { Catalog } from "../../model/catalog.ts"
import { membersOf, NOT_CHECKED } from "../../model/services/members.ts"
import { mayServe } from "../../model/tenant.ts"
import type { ClusterContext } from "../context.ts"
import { FIRST_CHECKS_WAIT_MS, STAGE_WAIT_MS } from "../limits.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import type { ConvergenceTracker } from "./convergence.ts"

const FIRST_CHECKS_POLL_MS = 5

/** `current` returns all records, as the store has them. */
export async function awaitChange(
  { clock, store }: ClusterContext,
  { catalog: current, convergence }: { catalog: () => Catalog; convergence: ConvergenceTracker },
  { networkIds, tenant, serviceIds, revision, timeoutMs }: Params<"awaitChange">,
): Promise<Answer<"awaitChange">> {
  if (store.revision < revision) await store.barrier()
  const isExempt = (id: string) => tenant !== undefined && !mayServe(current().nodes.get(id) ?? {}, tenant)
  let lagging = await convergence.wait(networkIds, revision, timeoutMs, isExempt)
  const waitWhile = async (isPending: (catalog: Catalog, id: string) => boolean, ms: number) => {
    const deadline = clock.monotonic() + ms
    for (const id of serviceIds)
      while (clock.monotonic() < deadline && isPending(current(), id)) await sleep(clock, FIRST_CHECKS_POLL_MS)
  }
  await waitWhile((catalog, id) => catalog.records("services").get(id)?.previous !== undefined, STAGE_WAIT_MS)
  await waitWhile(awaitsCheck, FIRST_CHECKS_WAIT_MS)
  // The nodes have now stored what follows from the change: the labels that it selects, and the results of checks.
  const latest = current().revision
  if (lagging.length === 0) lagging = await convergence.wait(networkIds, latest, timeoutMs, isExempt)
  const catalog = current()
  const concerned = new Set(networkIds?.flatMap((id) => [...catalog.nodesOf(id)]) ?? catalog.nodes.keys())
  const hasFailed = (id: string) => !catalog.alive.has(id) && catalog.nodes.get(id)?.state === "member"
  const failed = [...concerned].filter((id) => hasFailed(id) && !isExempt(id))
  const names = (ids: string[]) => ids.map((id) => catalog.nameOf("nodes", id)).sort()
  return { lagging: names(lagging), failed: names(failed), revision: latest }
}

function awaitsCheck(catalog: Catalog, id: string): boolean {
  const service = catalog.records("services").get(id)
  const members = service ? membersOf(catalog, service) : []
  return members.some(({ output, endpoint }) => output === NOT_CHECKED && catalog.alive.has(endpoint.nodeId))
}
