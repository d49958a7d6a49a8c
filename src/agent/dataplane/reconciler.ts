/** Compares the kernel with the catalog and repairs it by difference: everything, or what is in some namespaces. */
import { tryOr } from "../../base/errors.ts"
import { kindOf } from "../../model/endpoint-kind.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  type EgressState,
  hiddenNamespace,
  HOST_NAMESPACE,
  mark,
  type NamespacePath,
  type NetworkState,
  type PortState,
} from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { Problem } from "../../model/node.ts"
import type { ObservedInterface, ObservedPort } from "../../model/kernel/observed.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { desiredNetwork, localNetworkIds, type NodeView } from "../../overlay/desired-network.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { yieldDefaultRoutes } from "../../overlay/plan-interface.ts"
import { isPairOutdated } from "../../overlay/plan-links.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { ServiceAddresses } from "./services/service-addresses.ts"
import type { Ingress } from "./services/ingress.ts"
import type { Transits } from "./services/transits.ts"
import type { AgentContext } from "../components.ts"
import type { AntiSpoofSync } from "./anti-spoof.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import { isEndpointInSync } from "./endpoint-check.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { HostFirewall } from "./host-firewall.ts"
import type { HostGuard } from "./host-guard.ts"
import type { NetworkFilters } from "./network-filters.ts"
import type { Removals } from "./removals.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import type { ObservedState } from "./repair-findings.ts"
import { egressBridgeMatches } from "./scrubber.ts"
import type { WorkloadRouting } from "./workload-routing.ts"
import type { SecureSubnets } from "./secure-subnets.ts"
import type { Shortcuts } from "./shortcuts.ts"

/** An egress bridge with up to this many ports is compared whole after any change on the host. */
export const ALWAYS_READ_PORTS_MAX = 16

export interface ReconcilerOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel"> {
  programmed: ProgrammedState
  repairs: RepairTracker
  presence: EndpointPresence
  egress: EgressBridge
  ingress: Ingress
  transits: Transits
  firewall: HostFirewall
  guard: HostGuard
  antiSpoof: AntiSpoofSync
  secure: SecureSubnets
  routing: WorkloadRouting
  services: ServiceAddresses
  filters: NetworkFilters
  shortcuts: Shortcuts
  removals: Removals
  /** Carries out the operations as one of `removals`. */
  remove: (operations: readonly Operation[]) => void
  /** Called when the owner of a namespace has renamed an endpoint's interface. */
  onRenamed: (endpointId: string, before: string, after: string) => void
}

/** Ids of the endpoints whose workload interfaces are read. */
type ObservedWorkloads = "all" | ReadonlySet<string>

/** Workload interfaces that were read, by endpoint id. */
type ObservedEnds = Map<string, ObservedInterface | null>

export class Reconciler {
  readonly #o: ReconcilerOptions
  /** The catalog may be older than the kernel's state: nothing is removed from the kernel. */
  additiveOnly = false
  conflicts: Problem[] = []
  /** The desired state of the last reconcile. The firewall covers all of it, even parts that could not be created. */
  #wanted = { networks: false, egress: false }
  /** Whether the running comparison may remove a bridge in the background. After a failure, it waits for the result. */
  #mayDefer = false
  /** True until `#wanted` has been created. */
  #isUnfinished = false

  constructor(options: ReconcilerOptions) {
    this.#o = options
  }

  /**
   * `partial`: some endpoints were left out, as they are being attached or have no namespace. `deferred`: no network was
   * compared; call it again when the firewall's pending write and the filters' preparation have ended.
   */
  reconcileAll(isUnattended: boolean): "complete" | "partial" | "deferred" {
    const { catalog, kernel } = this.#o
    this.#mayDefer = isUnattended && !this.mayHoldMore
    this.#o.repairs.clearProblems()
    this.#o.guard.check()
    const view = this.#o.presence.viewpoint(() => true)
    this.#o.secure.containEach(catalog.endpointsOfNode(this.#o.nodeId))
    this.#attempt("ports of services", () => this.#o.ingress.readHost(true))
    const networkIds = localNetworkIds(catalog, view)
    const wanted = networkIds.union(this.#o.ingress.transitIds)
    const egress = this.#attempt("egress", () => this.#o.egress.desired(view))
    const namespaces = this.#attempt("namespaces", () => kernel.listHiddenNamespaces()) ?? []
    const keepsEgress = this.additiveOnly && this.#attempt("egress bridge", () => kernel.observeEgress()) != null
    this.#wanted = {
      networks: wanted.size > 0 || (this.additiveOnly && namespaces.length > 0),
      egress: egress === undefined ? this.hasEgress : egress !== null || keepsEgress,
    }
    this.#isUnfinished = true
    this.#o.antiSpoof.recheck(HOST_NAMESPACE)
    if (!this.#o.firewall.checkBeforeCreating(wanted)) return "deferred"
    for (const { netns, networkId } of namespaces)
      if (networkId === null || !wanted.has(networkId)) this.#attempt(netns, () => this.#removeNetwork(netns))
    if (!this.#o.filters.prepare(networkIds)) return "deferred"
    this.#o.programmed.forgetNetworks(networkIds.intersection(new Set(namespaces.map(({ networkId }) => networkId))))
    for (const id of networkIds) this.#reconcileNetwork(id, view, "all")
    // If the desired state is unknown, keep what is there.
    if (egress !== undefined) this.#reconcileEgress(egress, "all")
    this.#o.routing.check()
    this.#o.shortcuts.followEndpoints([])
    this.#o.transits.repair()
    this.#o.programmed.recordNodes()
    this.#o.filters.released.resume()
    this.#isUnfinished = false
    // A removal writes the rules at its end.
    if (!this.#o.removals.isBusy) this.#o.firewall.update()
    // The last interface of the host may have gone.
    this.#o.guard.check()
    return view.absent.size > 0 ? "partial" : "complete"
  }

  /** Returns true if something was repaired, or a workload has lost its namespace. */
  checkNamespaces(namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts: boolean): boolean {
    const { catalog, nodeId } = this.#o
    const repairs = this.#o.repairs.count
    this.#mayDefer = !this.mayHoldMore
    const hasOtherDevices =
      namespaces.has(HOST_NAMESPACE) && this.#attempt("host devices", () => this.#o.firewall.readForeignDevices())
    if (rules || hasOtherDevices) this.repairFirewall()
    const { byNamespace } = catalog.indexOfNode(nodeId)
    const touched = [...namespaces].flatMap((path) => [...byNamespace.get(path)])
    this.#o.secure.containEach(touched)
    const gone = this.#o.kernel.withCachedFacts(() => this.#checkTouched(touched, namespaces, egressPorts))
    this.#o.routing.check(namespaces)
    this.#checkIngress(namespaces)
    return gone || this.#o.repairs.count !== repairs
  }

  #checkIngress(namespaces: ReadonlySet<NamespacePath>): void {
    const { ingress, transits, firewall } = this.#o
    if (ingress.transits.length === 0) return
    this.#attempt("ports of services", () => ingress.namespacesChanged(namespaces))
    firewall.update()
    const isTouched = ingress.transits.some(({ network }) => namespaces.has(network.netns))
    if (isTouched || namespaces.has(HOST_NAMESPACE)) transits.repair()
  }

  /**
   * A touched workload namespace has only its own endpoints checked, a touched bridge all of its ports. An endpoint
   * that differs has its whole network reconciled. Returns true if a touched workload has lost its namespace.
   */
  #checkTouched(
    touched: readonly EndpointRecord[],
    namespaces: ReadonlySet<NamespacePath>,
    egressPorts: boolean,
  ): boolean {
    const networks = new Set<string>()
    for (const [id, { netns }] of this.#o.programmed.networks) if (namespaces.has(netns)) networks.add(id)
    let withEgress = namespaces.has(HOST_NAMESPACE) && (egressPorts || !this.#isLargeEgressBridgeIntact())
    for (const endpoint of touched) {
      const isCovered = networks.has(endpoint.networkId) && (withEgress || !this.#o.egress.hasPort(endpoint))
      if (isCovered || this.#o.presence.isAttaching(endpoint) || this.isInSync(endpoint)) continue
      networks.add(endpoint.networkId)
      withEgress ||= this.#o.egress.hasPort(endpoint)
    }
    if (networks.size === 0 && !withEgress) return false
    const endpointIds = new Set(touched.map(({ id }) => id))
    const view = this.#o.presence.viewpoint(
      ({ networkId, egress }) => networks.has(networkId) || (withEgress && egress !== null),
    )
    for (const id of networks) this.#reconcileNetwork(id, view, endpointIds)
    if (withEgress) {
      const egress = this.#attempt("egress", () => this.#o.egress.desired(view))
      if (egress !== undefined) this.#reconcileEgress(egress, endpointIds)
    }
    return touched.some((each) => view.absent.has(each.id) && !this.#o.presence.isAttaching(each))
  }

  /** Other programs change the host's links and routes often, and reading all ports would block the daemon each time. */
  #isLargeEgressBridgeIntact(): boolean {
    if (this.#o.programmed.egressPorts.size <= ALWAYS_READ_PORTS_MAX || this.mayHoldMore) return false
    const { kernel, egress } = this.#o
    return tryOr(false, () =>
      egressBridgeMatches({ kernel, egress, onEgress: (desired) => this.findConflicts(desired) }),
    )
  }

  isInSync(endpoint: EndpointRecord): boolean {
    if (!this.#o.presence.hasNamespace(endpoint)) return false
    const check = () => isEndpointInSync(endpoint, this.#o)
    return this.#attempt(`endpoint ${endpoint.name}`, check) ?? false
  }

  #reconcileNetwork(id: string, view: NodeView, workloads: ObservedWorkloads): void {
    this.#attempt(`network ${id.slice(0, 10)}`, () => this.#repairNetwork(id, view, workloads))
    if (!this.additiveOnly) this.#o.antiSpoof.checkNetwork(id, view)
    this.#o.services.check(id)
    this.#o.shortcuts.check(id)
  }

  #reconcileEgress(desired: EgressState | null, workloads: ObservedWorkloads): void {
    this.#attempt("egress bridge", () => this.#repairEgress(desired, workloads))
    if (!this.additiveOnly) this.#o.antiSpoof.checkEgress(desired)
    this.findConflicts(desired)
  }

  findConflicts(desired: EgressState | null): void {
    this.conflicts = desired === null ? [] : this.#o.egress.conflicts(desired)
  }

  repairFirewall(): void {
    this.#o.guard.check()
    this.#o.antiSpoof.recheck(HOST_NAMESPACE)
    this.#o.firewall.check()
  }

  get hasNetworks(): boolean {
    if (this.#o.removals.includes("netns-del")) return true
    return this.#o.programmed.hasNetworks || (this.mayHoldMore && this.#wanted.networks)
  }

  get hasEgress(): boolean {
    if (this.#o.removals.includes("sysctl-restore")) return true
    return this.#o.programmed.egressAddress !== null || (this.mayHoldMore && this.#wanted.egress)
  }

  /** True while the kernel may contain objects that `programmed` does not. */
  get mayHoldMore(): boolean {
    return this.additiveOnly || this.#isUnfinished || this.#o.repairs.problems.length > 0
  }

  #attempt<T>(what: string, step: () => T): T | undefined {
    return this.#o.repairs.attempt(what, step)
  }

  /** Repairs a network that has an endpoint here. Throws the first refusal, after everything possible was done. */
  #repairNetwork(id: string, view: NodeView, workloads: ObservedWorkloads): void {
    const { kernel, catalog, programmed: projection } = this.#o
    const desired = desiredNetwork(catalog, view, id)
    if (desired === null || !this.#o.filters.check(id)) return
    const { ports } = desired
    const observed = kernel.observeNetwork(hiddenNamespace(id))
    const isFiltered = observed?.bridge?.filtered !== undefined
    if (observed) this.#o.services.clear(id, isFiltered)
    if (isFiltered && this.additiveOnly) keepFilterFlags(desired, observed.ports)
    const ends = this.#observeEnds(ports, observed?.ports, workloads)
    for (const [id, end] of ends) if (end === null) this.#keepDefaultRoutes(ports.get(id)!)
    const observedState = { network: observed, workloadInterfaces: endsOf(ports, ends) }
    const operations = planNetwork(desired, observed, ends)
    // Its chains are attached to the links.
    if (operations.some(({ op }) => op === "veth-add" || op === "vxlan-add")) this.#o.shortcuts.remove(id)
    this.#carryOut(operations, observedState, desired.netns, ports)
    projection.recordNetwork(desired)
  }

  /** Removes a hidden namespace that no network needs. */
  #removeNetwork(netns: NamespacePath): void {
    const observed = this.#o.kernel.observeNetwork(netns)
    this.#removeBridge(planNetwork(null, observed), { network: observed })
  }

  /** Not in the background if it has ports: the same reconcile may need the names of their peers. */
  #removeBridge(operations: Operation[], observed: ObservedState): void {
    if (this.additiveOnly || operations.length === 0) return
    const { repairs, remove } = this.#o
    const { ports = [] } = observed.network ?? observed.egress ?? {}
    if (!this.#mayDefer || ports.length > 0) return repairs.apply(operations, observed)
    repairs.report(operations, observed)
    remove(operations)
  }

  /** `desired` is null where no egress bridge is needed. */
  #repairEgress(desired: EgressState | null, workloads: ObservedWorkloads): void {
    const { kernel, programmed: projection } = this.#o
    const ports = desired?.ports ?? new Map<string, PortState>()
    const observed = kernel.observeEgress()
    const ends = this.#observeEnds(ports, observed?.ports, workloads)
    for (const [id, end] of ends) if (end === null) this.#keepDefaultRoutes(ports.get(id)!)
    const observedState = { egress: observed, workloadInterfaces: endsOf(ports, ends) }
    const operations = planEgress(desired, observed, kernel.hostFacts(), ends)
    if (desired === null) this.#removeBridge(operations, observedState)
    else this.#carryOut(operations, observedState, HOST_NAMESPACE, ports)
    projection.recordEgress(desired)
  }

  /** Call for a missing interface. Only a followed container's new namespace is treated as in an attach. */
  #keepDefaultRoutes(port: PortState): void {
    if (!port.workload.routes.some(({ dst }) => dst === "default")) return
    const { kernel, catalog, programmed } = this.#o
    const endpoint = catalog.endpoints.get(port.endpointId)
    if (endpoint && kindOf(endpoint) === "followed" && !programmed.egressPorts.has(endpoint.id)) return
    port.workload = yieldDefaultRoutes(port, kernel.observeWorkload(port.workload.netns)).workload
  }

  #observeEnds(
    ports: ReadonlyMap<string, PortState>,
    observed: readonly ObservedPort[] | undefined,
    workloads: ObservedWorkloads,
  ): ObservedEnds {
    const byName = new Map(observed?.map((port) => [port.name, port]))
    const ends: ObservedEnds = new Map()
    for (const [id, port] of ports) {
      const near = byName.get(port.device)
      const isNeeded = workloads === "all" || workloads.has(id) || !near || isPairOutdated(port, near)
      if (isNeeded && !port.workload.unmanaged) ends.set(id, this.#observeEnd(id, port))
    }
    return ends
  }

  /** Follows an interface that was renamed inside its workload; `port` then has the new name. */
  #observeEnd(id: string, port: PortState): ObservedInterface | null {
    const { kernel, onRenamed } = this.#o
    const { netns, ifname, mac, isHost } = port.workload
    const observed = kernel.observeInterface(netns, ifname)
    if (observed?.alias === mark(id) || observed?.mac === mac || isHost) return observed
    const renamed = kernel.observeMarked(netns, mark(id), mac, port.index)
    if (renamed === null) return observed
    port.workload = { ...port.workload, ifname: renamed.name }
    onRenamed(id, ifname, renamed.name)
    return renamed
  }

  /** Carries out a repair. Ports in `ns` forward again at once. */
  #carryOut(
    planned: Operation[],
    observedState: ObservedState,
    ns: NamespacePath,
    ports: ReadonlyMap<string, PortState>,
  ): void {
    const operations = this.additiveOnly ? withoutLosses(planned) : planned
    if (operations.length === 0) return
    this.#o.repairs.apply(operations, observedState)
    // Reading a port makes the kernel update its carrier state at once, so that it forwards without delay.
    for (const { device, workload } of ports.values())
      this.#o.kernel.observePort(ns, bridgeIn(ns), device, workload.mac)
  }
}

function bridgeIn(ns: NamespacePath): string {
  return ns === HOST_NAMESPACE ? EGRESS_BRIDGE_NAME : BRIDGE_NAME
}

/** The kernel may have services, rules or flows that are newer than the catalog. */
function keepFilterFlags({ bridge, ports }: NetworkState, observed: readonly ObservedPort[]): void {
  bridge.isFiltered = true
  if (!observed.some(({ flags }) => flags?.hairpin)) return
  for (const port of ports.values()) port.flags = { ...port.flags, hairpin: true }
}

/** Keeps deletions only of objects that the same plan creates again. */
function withoutLosses(planned: readonly Operation[]): Operation[] {
  const created = new Set(planned.flatMap((o) => (o.op.endsWith("-add") && "name" in o ? [`${o.ns} ${o.name}`] : [])))
  return planned.filter((o) => {
    if (o.op === "link-del") return created.has(`${o.ns} ${o.name}`)
    return !o.op.endsWith("-del") && o.op !== "sysctl-restore"
  })
}

function endsOf(
  ports: ReadonlyMap<string, PortState>,
  ends: ObservedEnds,
): NonNullable<ObservedState["workloadInterfaces"]> {
  return [...ends].map(([id, observed]) => ({ ...ports.get(id)!.workload, observed }))
}
