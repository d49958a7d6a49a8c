/** Adds the faults of a lab to a ping that has lost packets. Pure. */
import type { Catalog } from "../../model/catalog.ts"
import type { PingView } from "../../model/diagnostics/ping.ts"
import { isAnswered } from "../../model/diagnostics/ping-statistics.ts"
import type { FaultView } from "./fault.ts"
import { lossByFault } from "./trace-faults.ts"

/** Only for two members of a network: the way through routers is known to a trace alone. */
export function withCausingFault(view: PingView, faults: readonly FaultView[], catalog: Catalog): PingView {
  const { network, from, to, problem } = view
  if (isAnswered(view) || network === null || to.name === null || problem !== null) return view
  const leg = { from: from.name, to: to.name, network, hops: [{ node: from.node, at: "" }] }
  const loss = lossByFault(faults, leg, catalog)
  return loss ? { ...view, fault: { detail: loss.detail, hint: loss.hint } } : view
}
