/** Adds the faults of a lab to a trace, which sees their effect but not their cause. Pure. */
import { legEnds } from "../../base/matched-texts.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { namesCause } from "../../model/diagnostics/drop-causes.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { TraceHop, TraceView } from "../../model/diagnostics/trace.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { siteOf, type Sites, sitesOfHosts } from "../sites/reach.ts"
import { withRouters } from "./ends.ts"
import { dropsAll, type Fault, type FaultView, faultViewText, separates, unpluggedHost } from "./fault.ts"

/** The codes that a trace reports for a loss whose cause it has not found. */
const UNEXPLAINED = ["path_blocked", "path_mtu", "trace_dropped", "trace_no_answer", "trace_silent"]
/** The longest delay that a trace survives: it waits about a second, and an answer takes four delays including ARP. */
const TOLERATED_DELAY_MS = 250
const NO_SITES: Sites = { hosts: [] }

/** The hops between two workloads, or from a workload to an address. */
type Leg = Pick<TraceView, "from" | "to"> & { hops: Pick<TraceHop, "node" | "at">[]; network?: string | undefined }

/**
 * Adds a warning to the trace for each fault on its path. A fault that explains a loss replaces the diagnosis.
 * `clusterState` is the cluster state of the trace's tenant.
 */
export function withFaults(
  view: TraceView,
  faults: readonly FaultView[],
  clusterState: ClusterState,
  lab = NO_SITES,
): TraceView {
  const last = view.hops.at(-1)
  if (faults.length === 0 || last === undefined) return view
  const legs = legsOf(view)
  const onPath = faults.filter((fault) => legs.some((leg) => liesOn(fault, leg, clusterState, lab)))
  const warnings = onPath.map((fault) => ({
    ...findingOf(fault, "the lab has a fault on this path"),
    node: view.hops[0]!.node,
  }))
  const isUnexplained = UNEXPLAINED.includes(last.code ?? "") && !namesCause(last.detail)
  const finding = isUnexplained && legs.length > 0 && lossByFault(faults, legs.at(-1)!, clusterState, lab)
  const hops = finding ? view.hops.with(-1, { ...last, ...finding }) : view.hops
  return { ...view, hops, warnings: [...view.warnings, ...warnings] }
}

/** Returns the lab's fault that explains a loss on this leg of a trace, as a finding of that trace. */
export function lossByFault(faults: readonly FaultView[], leg: Leg, clusterState: ClusterState, lab = NO_SITES) {
  const suspects = faults.filter((fault) => fault.inForce && liesOn(fault, leg, clusterState, lab))
  const cause = suspects.find(dropsAll) ?? suspects.find(mayLose)
  return cause && findingOf(cause, `${dropsAll(cause) ? "" : "probably "}lost by a fault of the lab`)
}

function mayLose({ lossPercent, delayMs, jitterMs }: Fault): boolean {
  return lossPercent > 0 || delayMs + jitterMs > TOLERATED_DELAY_MS
}

function findingOf(fault: FaultView, what: string) {
  const hint = fault.source === "command" ? "ovl lab heal" : "ovl lab ls"
  return { code: "lab_fault", detail: `${what}: ${faultViewText(fault)}`, hint }
}

/** Splits a trace into legs between routers. The return from the outside and a hop inside a router belong to no leg. */
function legsOf({ from, to, hops }: TraceView): Leg[] {
  return [...Map.groupBy(hops, ({ leg }) => leg ?? `${from} > ${to}`)].flatMap(([name, ofLeg]) => {
    const ends = legEnds(name)
    return ends ? { ...ends, network: ends.network ?? undefined, hops: ofLeg } : []
  })
}

function liesOn(fault: Fault, { from, to, network, hops }: Leg, clusterState: ClusterState, lab: Sites): boolean {
  const [source, target] = [from, to].map((name) => clusterState.findEndpoint(name))
  const isEgress = hops.some(({ at }) => at === EGRESS_BRIDGE_NAME)
  const inLab = (name: string) => qualifiedName({ name, tenant: clusterState.tenant })
  if (fault.of === "workloads") {
    const on = network ?? (source && clusterState.networks.get(source.networkId)?.name)
    return (
      !isEgress && separates(fault, inLab(source?.workload ?? from), inLab(target?.workload ?? to), on && inLab(on))
    )
  }
  const nodes = [...clusterState.nodes.values()]
  const here = hops[0]!.node
  const named = nodes.find(({ id, address }) => id === target?.nodeId || address === to)?.name
  const there = named ?? hops.find(({ node }) => node !== here)?.node ?? hostAt(lab, here, to)
  if (here === there || (there === undefined && !isEgress)) return false
  const sites = sitesOfHosts(lab)
  const routers = [here, there].map((name) => name && sites.get(name))
  const passed = routers[0] === routers[1] ? [] : routers
  const cable = unpluggedHost(fault)
  if (cable !== null) return [here, ...passed, there].includes(cable)
  const outside = fault.groups.flat().find((name) => !sites.has(name) && !nodes.some((node) => node.name === name))
  const way = [here, ...passed, there ?? outside].filter((name) => name !== undefined)
  const enforced = withRouters(fault, sites)
  return way.slice(1).some((next, at) => separates(enforced, way[at]!, next))
}

/** Returns the name of the host or router of a site that the node `from` reaches at this address. */
function hostAt(lab: Sites, from: string, address: string): string | undefined {
  const reached = [...(siteOf(lab, from)?.hosts ?? []), ...(lab.sites ?? [])]
  const host = reached.find((each) => bareIp(each.address) === address)
  return (host ?? lab.hosts.find(({ publicAddress }) => publicAddress === address))?.name
}
