/** The first hop of a trace to a domain name: the workload's look-up. */
import type { ClusterState } from "../../model/cluster-state.ts"
import type { TraceHop } from "../../model/diagnostics/trace.ts"
import type { NamedTarget } from "../reachability/egress-target.ts"

export function nameHop(clusterState: ClusterState, target: NamedTarget): TraceHop {
  const outcome =
    "address" in target
      ? { ok: true, detail: `${target.name} is ${target.address}`, code: null, hint: null }
      : { ok: false, detail: target.refusal.detail, code: "rule_missing", hint: target.refusal.hint }
  return {
    node: clusterState.nameOf("nodes", target.source.nodeId),
    at: "dns",
    ...outcome,
    direction: "there",
    why: "The gateway passes a query on to the host's resolvers. With closed egress, a rule must allow the name.",
    headers: [],
  }
}
