/** Adds the faults of a lab to a trace, which sees their effect but not their cause. Pure. */
import type { Catalog } from "../../model/catalog.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/dataplane.ts"
import type { TraceHop, TraceView } from "../../model/diagnostics/trace.ts"
import { dropsAll, type Fault, faultText, separates, unpluggedHost } from "./fault.ts"

/** What a trace reports for a loss whose cause it has not found. */
const UNEXPLAINED = ["path_blocked", "path_mtu", "trace_dropped", "trace_no_answer", "trace_silent"]
/** A trace names a rule or a router's setting only if it has seen the packet end there. */
const NAMES_CAUSE = /^(in \S+, )?the (rule|policy) |^rp_filter |^anti-spoofing | does not forward: /
/** With ARP, an answer takes four delays. A trace waits for about a second. */
const TOLERATED_DELAY_MS = 250

/** A warning for each fault on the path. One that explains a loss replaces the diagnosis. */
export function withFaults(view: TraceView, faults: readonly Fault[], catalog: Catalog): TraceView {
  const last = view.hops.at(-1)
  if (faults.length === 0 || last === undefined) return view
  const isOn = (hops: readonly TraceHop[]) => (fault: Fault) => liesOn(fault, view, hops, catalog)
  const onPath = faults.filter(isOn(view.hops))
  const warnings = onPath.map((fault) => ({
    ...findingOf(fault, "the lab has a fault on this path"),
    node: view.hops[0]!.node,
  }))
  const suspects = onPath.filter(isOn(view.hops.filter(({ leg }) => leg === last.leg)))
  const cause = suspects.find(dropsAll) ?? suspects.find(mayLose)
  const isExplained = cause !== undefined && UNEXPLAINED.includes(last.code ?? "") && !NAMES_CAUSE.test(last.detail)
  const finding = isExplained && findingOf(cause, `${dropsAll(cause) ? "" : "probably "}lost by a fault of the lab`)
  const hops = finding ? view.hops.with(-1, { ...last, ...finding }) : view.hops
  return { ...view, hops, warnings: [...view.warnings, ...warnings] }
}

function mayLose({ lossPercent, delayMs, jitterMs }: Fault): boolean {
  return lossPercent > 0 || delayMs + jitterMs > TOLERATED_DELAY_MS
}

function findingOf(fault: Fault, what: string) {
  const hint = fault.source === "command" ? "ovl lab heal" : "ovl lab ls"
  return { code: "lab_fault", detail: `${what}: ${faultText(fault)}`, hint }
}

function liesOn(fault: Fault, view: TraceView, hops: readonly TraceHop[], catalog: Catalog): boolean {
  return [...Map.groupBy(hops, ({ leg }) => leg)].some(([leg, ofLeg]) => {
    const [, from = view.from, to = view.to] = /^(\S+) > (\S+)/.exec(leg ?? "") ?? []
    const [source, target] = [from, to].map((name) => catalog.findEndpoint(name))
    const isEgress = ofLeg.some(({ at }) => at === EGRESS_BRIDGE_NAME)
    if (fault.of === "workloads") return !isEgress && separates(fault, source?.workload ?? from, target?.workload ?? to)
    const nodes = [...catalog.nodes.values()]
    const here = ofLeg[0]!.node
    const named = nodes.find(({ id, address }) => id === target?.nodeId || address === to)?.name
    const there = named ?? ofLeg.find(({ node }) => node !== here)?.node
    const cable = unpluggedHost(fault)
    if (cable !== null)
      return there === undefined ? isEgress && cable === here : here !== there && [here, there].includes(cable)
    // The outside host is the one that is no node.
    const outside = isEgress ? fault.groups.flat().find((name) => !nodes.some((node) => node.name === name)) : undefined
    return separates(fault, here, there ?? outside ?? here)
  })
}
