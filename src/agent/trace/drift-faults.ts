/** Reports ovl's kernel objects on the path of a trace that differ from the desired state, with repair commands. */
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { familyOfRoute, HOST_NAMESPACE, type PortState, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { TraceFault } from "../../model/diagnostics/trace.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import { type Operation, renderOperation } from "../../model/kernel/operation.ts"
import { desiredNetwork } from "../../overlay/desired-network.ts"
import { egressAntiSpoof, networkAntiSpoof } from "../../overlay/desired-rules.ts"
import { isPin } from "../../overlay/operations.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { withheldOperations } from "../../overlay/plan-links.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { Finding } from "../events/repair.ts"
import { findingsByOperation, type ObservedState } from "../dataplane/repair-findings.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import type { LocalEnd, TraceHost } from "./local-end.ts"

/** Hint for faults that no single command repairs. A restart recreates missing objects; workloads keep running. */
const RESTART = "restart the daemon"
const KEPT = "ovl leaves changes inside a workload"
const CREATIONS: ReadonlySet<string> = new Set(["netns-add", "bridge-add", "vxlan-add", "veth-add"])

type Effect = Pick<TraceFault, "place" | "stops">

export function driftFaults(host: TraceHost, end: LocalEnd): TraceFault[] {
  const restart = host.hasService() ? "systemctl restart ovl" : RESTART
  return findFaults(host, end).map((fault) => (fault.hint === RESTART ? { ...fault, hint: restart } : fault))
}

function findFaults(host: TraceHost, end: LocalEnd): TraceFault[] {
  const isOverlay = end.task.way === "overlay"
  const faults = isOverlay ? networkFaults(host, end) : egressFaults(host, end)
  const [first, ...others] = host.dataplane.firewall.difference()
  if (first === undefined) return faults
  const detail = `ovl's iptables rules are not as it made them: ${first}${others.length > 0 ? ", and more" : ""}`
  return [...faults, { place: "firewall", stops: isOverlay ? "none" : "all", code: "trace_row", detail, hint: RESTART }]
}

function networkFaults({ clusterState, kernel, dataplane }: TraceHost, end: LocalEnd): TraceFault[] {
  const view = dataplane.presence.viewpoint(({ networkId }) => networkId === end.network.id)
  const desired = desiredNetwork(clusterState, view, end.network.id)
  if (desired === null) return []
  const { ends, workloadInterfaces } = observeWorkload(kernel, desired.ports.get(end.endpoint.id))
  const plan = planNetwork(desired, end.observed, ends)
  const isGuarded =
    end.observed === null ||
    dataplane.antiSpoofing.matches(desired.netns, networkAntiSpoof(clusterState, end.endpoint.nodeId, desired))
  const withheld = withheldOperations(desired.ports, end.observed?.ports ?? [], ends)
  const observed = { network: end.observed, workloadInterfaces }
  return [...keptFaults(withheld, observed, end), ...faultsOf(plan, observed, end), ...(isGuarded ? [] : [ANTI_SPOOF])]
}

function egressFaults({ kernel, dataplane }: TraceHost, end: LocalEnd): TraceFault[] {
  const desired = dataplane.egress.desired(dataplane.presence.viewpoint(({ egress }) => egress !== null))
  if (desired === null || end.endpoint.egress === null) return []
  const { ends, workloadInterfaces } = observeWorkload(kernel, desired.ports.get(end.endpoint.id))
  const egress = kernel.observeEgress()
  const plan = planEgress(desired, egress, kernel.hostFacts(), ends)
  const isGuarded = dataplane.antiSpoofing.matches(HOST_NAMESPACE, egressAntiSpoof(desired))
  const withheld = withheldOperations(desired.ports, egress?.ports ?? [], ends)
  const observed = { egress, workloadInterfaces }
  return [...keptFaults(withheld, observed, end), ...faultsOf(plan, observed, end), ...(isGuarded ? [] : [ANTI_SPOOF])]
}

const ANTI_SPOOF: TraceFault = {
  place: "port",
  stops: "outbound",
  code: "trace_dropped",
  detail: "the anti-spoofing rules (table bridge ovl) are not as ovl made them",
  hint: RESTART,
}

function observeWorkload(kernel: TraceHost["kernel"], port: PortState | undefined) {
  const ends = new Map<string, ObservedInterface | null>()
  if (!port || port.workload.unmanaged) return { ends, workloadInterfaces: [] }
  const observed = kernel.observeInterface(port.workload.netns, port.workload.ifname)
  return { ends: ends.set(port.endpointId, observed), workloadInterfaces: [{ ...port.workload, observed }] }
}

/**
 * Returns faults for changes inside the workload, which ovl does not repair. Changes in the other address family are
 * left out, because they cannot be the cause.
 */
function keptFaults(withheld: Map<string, Operation[]>, observed: ObservedState, end: LocalEnd): TraceFault[] {
  const family = familyOf(end.peerIp)
  const operations = (withheld.get(end.endpoint.id) ?? []).filter(
    (each) => (familyIn(each) ?? family) === family && !(end.task.leg && isRouting(each, end)),
  )
  return faultsOf(operations, observed, end).map((fault) => ({ ...fault, detail: `${fault.detail}; ${KEPT}` }))
}

/**
 * Whether the operation concerns a route, or an address other than the next hop's. A routed path uses the workload's
 * own routes and addresses, and of those that ovl sets it needs only the next hop's address.
 */
function isRouting(operation: Operation, { task }: LocalEnd): boolean {
  return "via" in operation || ("address" in operation && bareIp(operation.address) !== task.to)
}

/** Returns the operation's address family, or null for a link operation. A workload's only sysctl is `disable_ipv6`. */
function familyIn(operation: Operation): Family | null {
  if (operation.op === "sysctl") return 6
  if ("address" in operation) return familyOf(operation.address)
  return "via" in operation ? familyOfRoute(operation) : null
}

function faultsOf(plan: readonly Operation[], observed: ObservedState, end: LocalEnd): TraceFault[] {
  const findings = [...findingsByOperation(plan, observed)]
  // Differences of the ports are only a consequence of a missing bridge.
  const bridge = findings.filter(([{ op }]) => op === "bridge-add")
  return (bridge.length > 0 ? bridge : findings).map(([operation, finding]) => ({
    ...effectOf(operation, end),
    code: operation.op.startsWith("neigh")
      ? "trace_neighbour"
      : operation.op.startsWith("route")
        ? "trace_route"
        : "trace_row",
    detail: detailOf(finding),
    hint: CREATIONS.has(operation.op)
      ? RESTART
      : commandIn(operation.ns, renderOperation({ ...operation, ns: HOST_NAMESPACE })),
  }))
}

function detailOf({ object, expected, found }: Finding): string {
  return `${object}: expected ${expected}, found ${found}`
}

function effectOf(operation: Operation, end: LocalEnd): Effect {
  if (operation.op === "netns-add") return { place: "bridge", stops: "all" }
  if (operation.op === "sysctl" && operation.ns === end.netns) return { place: "interface", stops: "all" }
  if (!("name" in operation)) return { place: "firewall", stops: operation.ns === HOST_NAMESPACE ? "all" : "none" }
  const places = { [end.bridge.port]: "port", [end.bridge.name]: "bridge", [VXLAN_NAME]: "vxlan" } as const
  const place = operation.ns === end.netns ? "interface" : places[operation.name]
  if (place === undefined) return { place: "bridge", stops: "none" }
  // Frames between two ports need neither the address nor the MAC of their bridge.
  const isBridged = place === "bridge" && end.peer !== null
  const isNeeded = operation.op === "bridge-add" || (operation.op === "link-set" && operation.up)
  return { place, stops: isBridged && !isNeeded ? "none" : stoppedBy(operation, end) }
}

function stoppedBy(operation: Operation, { endpoint, peer, peerIp }: LocalEnd): Effect["stops"] {
  // Without the bridge's FDB entry for a remote endpoint, the bridge floods the frame, also to vxlan1.
  if (isPin(operation)) return "none"
  switch (operation.op) {
    case "fdb-replace":
    case "fdb-del":
      if (operation.mac === endpoint.mac) return "all"
      return operation.mac === peer?.mac ? "outbound" : "none"
    case "neigh-replace":
    case "neigh-del":
      return operation.ip === peerIp ? "outbound" : "none"
    case "link-set":
      if (operation.up || operation.master || operation.mac) return "all"
      return operation.mtu === undefined ? "none" : "large"
    case "tbf-replace":
      return "none"
    default:
      return "all"
  }
}
