/** Describes what other programs have changed inside workloads, and ovl leaves as it is. */
import type { PortState } from "../../model/kernel/dataplane.ts"
import type { KeptValue } from "../../model/kernel/kernel-view.ts"
import type { ObservedInterface, ObservedPort } from "../../model/kernel/observed.ts"
import { withheldOperations } from "../../overlay/plan-links.ts"
import type { AgentContext } from "../components.ts"
import { findingsByOperation } from "./repair-findings.ts"

/** Other work runs between two turns. */
const INTERFACES_PER_TURN = 64

/** Reads the interface of each port. */
export async function keptValues(
  { kernel, catalog }: Pick<AgentContext, "kernel" | "catalog">,
  desired: ReadonlyMap<string, PortState>,
  observed: readonly ObservedPort[],
): Promise<KeptValue[]> {
  const managed = [...desired].filter(([, { workload }]) => !workload.unmanaged)
  const ends = new Map<string, ObservedInterface | null>()
  for (const [id, { workload }] of managed) {
    if (ends.size % INTERFACES_PER_TURN === 0) await new Promise(setImmediate)
    ends.set(id, kernel.observeInterface(workload.netns, workload.ifname))
  }
  return [...withheldOperations(desired, observed, ends)].flatMap(([id, operations]) => {
    const endpoint = catalog.endpoints.get(id)?.name
    // Removed between two turns.
    if (endpoint === undefined) return []
    const workloadInterfaces = [{ ...desired.get(id)!.workload, observed: ends.get(id)! }]
    return [...findingsByOperation(operations, { workloadInterfaces }).values()].map((each) => ({ endpoint, ...each }))
  })
}
