/** Adds the faults of a lab to a ping that has lost packets. Pure. */
import type { ClusterState } from "../../model/cluster-state.ts"
import type { PingView } from "../../model/diagnostics/ping.ts"
import { isAnswered } from "../../model/diagnostics/ping-statistics.ts"
import type { Sites } from "../sites/reach.ts"
import type { FaultView } from "./fault.ts"
import { lossByFault } from "./trace-faults.ts"

/** Adds the fault that explains a ping's loss. Both ends must be on one network: only a trace finds a routed path. */
export function withCausingFault(
  view: PingView,
  faults: readonly FaultView[],
  clusterState: ClusterState,
  lab?: Sites,
): PingView {
  const { network, from, to, problem } = view
  if (isAnswered(view) || network === null || to.name === null || problem !== null) return view
  const leg = { from: from.name, to: to.name, network, hops: [{ node: from.node, at: "" }] }
  const loss = lossByFault(faults, leg, clusterState, lab)
  return loss ? { ...view, fault: { detail: loss.detail, hint: loss.hint } } : view
}
