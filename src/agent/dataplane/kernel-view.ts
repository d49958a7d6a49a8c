/** Compares one network in the kernel with its desired state for `network inspect --kernel`, and writes nothing. */
import { hiddenNamespace, type PortState } from "../../model/kernel/dataplane.ts"
import type { KeptValue, KernelView } from "../../model/kernel/kernel-view.ts"
import type { ObservedInterface, ObservedPort } from "../../model/kernel/observed.ts"
import { desiredNetwork, networkBase } from "../../overlay/desired-network.ts"
import { kernelView } from "../../overlay/kernel-view.ts"
import { withheldOperations } from "../../overlay/plan-links.ts"
import { turnForSlice } from "./jobs.ts"
import type { Part, PartContext } from "./part.ts"
import { WORKLOADS_PER_SLICE } from "./reconciler.ts"
import { findingsByOperation } from "./repair-findings.ts"

/** Returns null if the network is neither in the kernel nor wanted there. */
export async function viewOfNetwork(deps: PartContext, parts: readonly Part[], id: string): Promise<KernelView | null> {
  const { kernel, clusterState, nodeId, presence, removals } = deps
  const netns = hiddenNamespace(id)
  await removals.idle()
  removals.finish()
  const exists = networkBase(clusterState, nodeId, id) !== null && kernel.identify(netns) !== null
  const rows = exists ? parts.flatMap((part) => part.rows?.(id) ?? []) : []
  // The tables and the links of a large network take too long for one turn of the event loop.
  await turnForSlice()
  await removals.idle()
  removals.finish()
  const view = presence.viewpoint(({ networkId }) => networkId === id)
  const desired = desiredNetwork(clusterState, view, id)
  const observed = kernel.observeNetwork(netns)
  const found = kernelView(desired, observed, clusterState.endpointsOf(id), desired && observed ? rows : [])
  const kept = desired && observed ? await keptValues(deps, desired.ports, observed.ports) : []
  return found && kept.length > 0 ? { ...found, kept } : found
}

/** Reads the interface of each port, and describes what other programs have changed there and ovl leaves as it is. */
async function keptValues(
  { kernel, clusterState }: PartContext,
  desired: ReadonlyMap<string, PortState>,
  observed: readonly ObservedPort[],
): Promise<KeptValue[]> {
  const interfaces = new Map<string, ObservedInterface | null>()
  for (const [id, { workload }] of [...desired].filter(([, port]) => !port.workload.unmanaged)) {
    if (interfaces.size % WORKLOADS_PER_SLICE === 0) await turnForSlice()
    interfaces.set(id, kernel.observeInterface(workload.netns, workload.ifname))
  }
  return [...withheldOperations(desired, observed, interfaces)].flatMap(([id, operations]) => {
    const endpoint = clusterState.endpoints.get(id)?.name
    // The endpoint may have been removed between two slices.
    if (endpoint === undefined) return []
    const workloadInterfaces = [{ ...desired.get(id)!.workload, observed: interfaces.get(id)! }]
    const findings = findingsByOperation(operations, { workloadInterfaces }).values()
    return Array.from(findings, (finding) => ({ endpoint, ...finding }))
  })
}
