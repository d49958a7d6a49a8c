/** The cluster's calls for services, and the wait until the nodes have followed one of them. */
import { sleep } from "../../base/clock.ts"
import type { Catalog } from "../../model/catalog.ts"
import { membersOf, NOT_CHECKED } from "../../model/services/members.ts"
import { parseSelector } from "../../model/services/selector.ts"
import type { Cluster } from "../cluster.ts"
import type { ClusterContext } from "../context.ts"
import { FIRST_CHECKS_WAIT_MS } from "../limits.ts"
import type { ConvergenceTracker } from "../nodes/convergence.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { drainMember, reportChecks } from "./members.ts"
import { createService, removeService, updateService } from "./services.ts"
import type { ServiceSweeper } from "./sweeper.ts"

const FIRST_CHECKS_POLL_MS = 5

interface Parts {
  /** All records, as the store has them. */
  catalog: () => Catalog
  convergence: ConvergenceTracker
  sweeper: ServiceSweeper
}

export function serviceCalls(context: ClusterContext, parts: Parts) {
  return {
    createService: (params) => createService(context, params),
    updateService: (params) => updateService(context, params),
    async removeService(params) {
      const answer = await removeService(context, params)
      // The records of its members would keep an older node out.
      if (parts.catalog().records("services").size === 0) await parts.sweeper.sweep()
      return answer
    },
    reportChecks: (reports) => reportChecks(context, reports),
    drainMember: (params) => drainMember(context, params),
    awaitService: (params) => awaitService(context, parts, params),
  } satisfies Partial<Cluster>
}

async function awaitService(
  { clock, store }: ClusterContext,
  { catalog: current, convergence }: Parts,
  { id, networkId, isPublished, timeoutMs, ...params }: Params<"awaitService">,
): Promise<Answer<"awaitService">> {
  if (store.revision < params.revision) await store.barrier()
  const deadline = clock.monotonic() + FIRST_CHECKS_WAIT_MS
  // A node acknowledges a new selector when its containers' endpoints have the label.
  const select = current().records("services").get(id)?.select
  if (select && parseSelector(select).kind === "label")
    await convergence.wait([networkId], params.revision, FIRST_CHECKS_WAIT_MS)
  while (awaitsCheck(current(), id) && clock.monotonic() < deadline) await sleep(clock, FIRST_CHECKS_POLL_MS)
  const { revision } = current()
  const lagging = await convergence.wait(isPublished ? null : [networkId], revision, timeoutMs)
  const catalog = current()
  const concerned = isPublished ? catalog.nodes.keys() : catalog.nodesOf(networkId)
  const failed = [...concerned].filter(
    (each) => !catalog.alive.has(each) && catalog.nodes.get(each)?.state === "member",
  )
  const names = (ids: string[]) => ids.map((each) => catalog.nameOf("nodes", each)).sort()
  return { lagging: names(lagging), failed: names(failed), revision }
}

function awaitsCheck(catalog: Catalog, id: string): boolean {
  const service = catalog.records("services").get(id)
  const members = service ? membersOf(catalog, service) : []
  return members.some(({ output, endpoint }) => output === NOT_CHECKED && catalog.alive.has(endpoint.nodeId))
}
