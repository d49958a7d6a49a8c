/**
 * Compares the links, addresses, FDB entries and neighbour entries of the networks and of the egress bridge with the
 * cluster state, and repairs them.
 */
import { tryOr } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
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
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { ObservedEgress, ObservedInterface, ObservedPort } from "../../model/kernel/observed.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import { desiredNetwork, localNetworkIds, type NodeView, overlayPort } from "../../overlay/desired-network.ts"
import { addEgressPort, addPort } from "../../overlay/operations.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { yieldDefaultRoutes } from "../../overlay/plan-interface.ts"
import { isPairOutdated, type ObservedInterfaces, type PortBridge, planPorts } from "../../overlay/plan-links.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { EdgeFilter } from "./edge/edge-filter.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { FirewallNeeds } from "./firewall-inputs.ts"
import type { Part, PartContext, Pass, PassRequest } from "./part.ts"
import type { ObservedState } from "./repair-findings.ts"
import type { RuleTables } from "./rule-tables.ts"
import type { ServiceAddresses } from "./services/service-addresses.ts"
import type { ServicePorts } from "./services/service-ports.ts"
import type { UnusableInterfaces } from "./unusable-interfaces.ts"
import type { FastPaths } from "./fast-paths.ts"
import type { Problem } from "../../model/problem.ts"

/** An egress bridge with up to this many ports is compared whole after any change on the host. */
export const ALWAYS_READ_PORTS_MAX = 16
const EGRESS_BRIDGE: PortBridge = { ns: HOST_NAMESPACE, master: EGRESS_BRIDGE_NAME, add: addEgressPort }
const EGRESS = { part: "egress bridge" }

export interface LinkRepairOptions extends PartContext {
  egress: EgressBridge
  edge: Pick<EdgeFilter, "unfiltered" | "egressRepaired">
  ports: Pick<ServicePorts, "transitIds">
  rules: Pick<RuleTables, "admitsPorts">
  services: Pick<ServiceAddresses, "clear">
  fastPaths: Pick<FastPaths, "remove">
  unusable: Pick<UnusableInterfaces, "note">
  /** Called when the owner of a namespace has renamed an endpoint's interface. */
  onRenamed: (endpointId: string, before: string, after: string) => void
}

/** The bridges that a reconcile compares, with their desired state. */
type Bridges = Pick<Pass, "networks" | "egress">
type PartialBridges = Bridges & { hasLostNamespace: boolean }

export class LinkRepair implements Part {
  /** The conflicts of the egress subnet with other programs, as the last comparison has found them. */
  conflicts: Problem[] = []
  /**
   * The kinds of links that the last full reconcile has wanted. The firewall covers them even if they could not be
   * created.
   */
  #wanted = { networks: false, egress: false }
  #unknownVnis: number[] = []
  #keepsTunnel = false
  /** True from the beginning of a full reconcile until its links are written, also while the reconcile is deferred. */
  #isUnfinished = false

  constructor(private readonly deps: LinkRepairOptions) {}

  /** True while the kernel may contain objects that `programmed` does not list. */
  get mayHoldMore(): boolean {
    return !this.deps.scheduler.mayRemove || this.#isUnfinished || this.deps.scheduler.hasFaults
  }

  /** The firewall has to cover the links that exist, are being removed, or are about to be created. */
  get firewallNeeds(): FirewallNeeds {
    const { removals, programmed } = this.deps
    const { networks, egress } = this.#wanted
    return {
      networks: removals.includes("netns-del") || programmed.hasNetworks || (networks && this.mayHoldMore),
      egress: removals.includes("sysctl-restore") || programmed.egressAddress !== null || (egress && this.mayHoldMore),
      unknownVnis: this.#unknownVnis,
      tunnel: this.#keepsTunnel,
    }
  }

  /**
   * Returns all bridges that this node needs, with the ids of the `existing` networks among them. Removes the namespaces of
   * the networks that it does not need.
   */
  beginFullPass(view: NodeView, mayDefer: boolean): Bridges & { existing: Set<string> } {
    const { clusterState, kernel, scheduler, ports, egress } = this.deps
    const networkIds = localNetworkIds(clusterState, view)
    const wanted = networkIds.union(ports.transitIds)
    const bridges = this.#desired(view, networkIds, true)
    const namespaces = scheduler.attempt({ part: "namespaces" }, () => kernel.listHiddenNamespaces()) ?? []
    const keepsEgress = () => !scheduler.mayRemove && scheduler.attempt(EGRESS, () => egress.observe()) != null
    this.#wanted = {
      networks: wanted.size > 0 || (!scheduler.mayRemove && namespaces.length > 0),
      egress: bridges.egress === undefined ? this.firewallNeeds.egress : bridges.egress !== null || keepsEgress(),
    }
    this.#isUnfinished = true
    this.#unknownVnis = []
    this.#keepsTunnel = !scheduler.mayRemove && tryOr(false, () => kernel.tunnel.findDevice(TUNNEL_DEVICE) !== null)
    for (const { netns, networkId } of namespaces) {
      if (networkId !== null && wanted.has(networkId)) continue
      scheduler.attempt({ part: "namespaces", step: netns }, () => {
        const network = kernel.observeNetwork(netns)
        const isUnknown = !scheduler.mayRemove && !clusterState.networks.has(networkId ?? "")
        if (isUnknown && network?.vxlan) this.#unknownVnis.push(network.vxlan.vni)
        this.#removeBridge(planNetwork(null, network), { network }, mayDefer)
      })
    }
    return { ...bridges, existing: networkIds.intersection(new Set(namespaces.map(({ networkId }) => networkId))) }
  }

  /**
   * Returns the bridges that a partial reconcile compares: those in its namespaces, and those of its endpoints that
   * differ. `egressPorts` is false if the reported changes of the host name no port of the egress bridge.
   */
  beginPartialPass({ namespaces, endpoints }: PassRequest, egressPorts: boolean): PartialBridges {
    const { programmed, presence, egress } = this.deps
    const ids = new Set<string>()
    for (const [id, { netns }] of programmed.networks) if (namespaces.has(netns)) ids.add(id)
    let withEgress = namespaces.has(HOST_NAMESPACE) && (egressPorts || !this.#isLargeEgressBridgeIntact())
    for (const endpoint of endpoints) {
      const isCovered = ids.has(endpoint.networkId) && (withEgress || !egress.hasPort(endpoint))
      if (isCovered || presence.isAttaching(endpoint) || this.isInSync(endpoint)) continue
      ids.add(endpoint.networkId)
      withEgress ||= egress.hasPort(endpoint)
    }
    if (ids.size === 0 && !withEgress) return { networks: new Map(), hasLostNamespace: false }
    const view = presence.viewpoint(({ networkId, egress }) => ids.has(networkId) || (withEgress && egress !== null))
    const hasLostNamespace = endpoints.some((each) => !presence.isAttaching(each) && !presence.hasNamespace(each))
    return { ...this.#desired(view, ids, withEgress), hasLostNamespace }
  }

  reconcileNetwork(networkId: string, desired: NetworkState | null, pass: Pass): void {
    const { scheduler, rules } = this.deps
    if (pass.kind === "scrub") return
    const isRepaired = desired !== null && rules.admitsPorts(networkId)
    scheduler.attempt({ part: "links", networkId }, () => {
      if (!isRepaired || !scheduler.mayRemove) this.#removePlainVxlan(networkId)
      if (isRepaired) this.#repairNetwork(desired, pass)
    })
  }

  /**
   * Deletes the unencrypted VXLAN device of a network that has become secure. Call this where no plan replaces the
   * device: while the node lacks its tunnel or the network's rules, and until a server has answered.
   */
  #removePlainVxlan(networkId: string): void {
    const { clusterState, kernel, fastPaths } = this.deps
    if (!clusterState.networks.get(networkId)?.wasUnencrypted) return
    const ns = hiddenNamespace(networkId)
    if (kernel.observeNetwork(ns, "without-ports")?.vxlan?.port !== VXLAN_PORT) return
    fastPaths.remove(networkId)
    kernel.apply([{ op: "link-del", ns, name: VXLAN_NAME }], "best-effort")
  }

  endPass(pass: Pass): void {
    const { egress } = pass
    if (egress !== undefined) {
      this.deps.scheduler.attempt(EGRESS, () => this.#repairEgress(egress, pass))
      this.conflicts = this.deps.egress.conflicts(egress)
    }
    if (pass.kind !== "full") return
    this.deps.programmed.recordNodes()
    this.#isUnfinished = false
  }

  /** Compares the ports and interfaces of one endpoint, at a cost that does not grow with its network. */
  isInSync(endpoint: EndpointRecord): boolean {
    const { clusterState, scheduler, programmed, presence, egress } = this.deps
    const { networkId, name } = endpoint
    const network = programmed.networks.get(networkId)
    if (!network || !presence.hasNamespace(endpoint)) return false
    const bridge = { ns: network.netns, master: BRIDGE_NAME, add: addPort.bind(null, network.netns) }
    const compare = () => {
      if (!this.#portMatches(bridge, overlayPort(clusterState, endpoint, network))) return false
      const port = egress.portOf(endpoint)
      return port === null || this.#portMatches(EGRESS_BRIDGE, port)
    }
    return scheduler.attempt({ part: "links", networkId, step: `endpoint ${name}` }, compare) ?? false
  }

  /** Compares the egress bridge without its ports, and writes nothing. */
  egressBridgeMatches(): boolean {
    const { kernel, egress } = this.deps
    const desired = egress.desiredWithoutPorts()
    const observed = egress.observe("without-ports")
    this.conflicts = egress.conflicts(desired)
    return planEgress(desired, observed, kernel.hostFacts()).length === 0
  }

  /** If the desired egress bridge cannot be computed, the result leaves it out, and the kernel keeps what it has. */
  #desired(view: NodeView, networkIds: ReadonlySet<string>, withEgress: boolean): Bridges {
    const { clusterState, scheduler, egress, edge } = this.deps
    const desiredEgress = () =>
      egress.desired({ ...view, absent: new Set([...(view.absent ?? []), ...edge.unfiltered()]) })
    return {
      networks: new Map(networkIds.values().map((id) => [id, desiredNetwork(clusterState, view, id)])),
      egress: withEgress ? scheduler.attempt({ part: "egress" }, desiredEgress) : undefined,
    }
  }

  /** Other programs change the host's links and routes often, and reading all ports would block the daemon each time. */
  #isLargeEgressBridgeIntact(): boolean {
    if (this.deps.programmed.egressPorts.size <= ALWAYS_READ_PORTS_MAX || this.mayHoldMore) return false
    return tryOr(false, () => this.egressBridgeMatches())
  }

  #portMatches(bridge: PortBridge, port: PortState): boolean {
    const { kernel } = this.deps
    const { endpointId, device, workload } = port
    const observed = kernel.observePort(bridge.ns, bridge.master, device, workload.mac)
    const inside = workload.unmanaged ? undefined : kernel.observeInterface(workload.netns, workload.ifname)
    if (observed === null || inside === null) return false
    if (inside) this.deps.unusable.note(port, inside)
    const interfaces = new Map(inside ? [[endpointId, inside]] : [])
    return planPorts(bridge, new Map([[endpointId, port]]), [observed], interfaces).length === 0
  }

  #repairNetwork(desired: NetworkState, { inspected }: Pass): void {
    const { kernel, scheduler, programmed, services, fastPaths } = this.deps
    const { networkId, netns, ports } = desired
    const network = kernel.observeNetwork(netns)
    const isFiltered = network?.bridge?.filtered !== undefined
    if (network) scheduler.removing(() => services.clear(networkId, isFiltered))
    if (isFiltered && !scheduler.mayRemove) keepBridgeFlags(desired, network.ports)
    const interfaces = this.#observeInterfaces(ports, network?.ports, inspected)
    const operations = planNetwork(desired, network, interfaces)
    // The chains of the fast path are attached to the links.
    if (operations.some(({ op }) => op === "veth-add" || op === "vxlan-add")) fastPaths.remove(networkId)
    scheduler.apply(operations, { network, workloadInterfaces: describe(ports, interfaces) })
    this.#wakePorts(netns, BRIDGE_NAME, ports, operations)
    programmed.recordNetwork(desired)
  }

  #repairEgress(desired: EgressState | null, { inspected, mayDefer }: Pass): void {
    const { kernel, scheduler, programmed } = this.deps
    const ports = desired?.ports ?? new Map<string, PortState>()
    const egress = this.#observeEgress(ports)
    if (desired !== null) this.deps.egress.requireName()
    const interfaces = this.#observeInterfaces(ports, egress?.ports, inspected)
    const observed = { egress, workloadInterfaces: describe(ports, interfaces) }
    const operations = planEgress(desired, egress, kernel.hostFacts(), interfaces)
    if (desired === null) this.#removeBridge(operations, observed, mayDefer)
    else scheduler.apply(operations, observed)
    this.#wakePorts(HOST_NAMESPACE, EGRESS_BRIDGE_NAME, ports, operations)
    programmed.recordEgress(desired)
    this.deps.edge.egressRepaired()
  }

  /**
   * Reads the egress bridge with its ports, and with the wanted ports that another program has taken out of it. These
   * are looked up by name, because the host may have very many links of other programs.
   */
  #observeEgress(wanted: ReadonlyMap<string, PortState>): ObservedEgress | null {
    const { kernel } = this.deps
    const egress = this.deps.egress.observe()
    if (egress === null) return null
    const listed = new Set(egress.ports.map(({ name }) => name))
    const released = [...wanted.values()]
      .filter(({ device }) => !listed.has(device))
      .flatMap(
        ({ device, workload }) => kernel.observePort(HOST_NAMESPACE, EGRESS_BRIDGE_NAME, device, workload.mac) ?? [],
      )
    return { ...egress, ports: [...egress.ports, ...released] }
  }

  /**
   * A bridge that has ports is not removed in the background, because the same reconcile may need the names of their
   * peers.
   */
  #removeBridge(operations: Operation[], observed: ObservedState, mayDefer: boolean): void {
    const { scheduler, remove } = this.deps
    if (!scheduler.mayRemove || operations.length === 0) return
    const { ports = [] } = observed.network ?? observed.egress ?? {}
    if (!mayDefer || ports.length > 0) return void scheduler.apply(operations, observed)
    scheduler.reportOperations(operations, observed)
    remove(operations)
  }

  /**
   * Reads the ports whose carrier the operations may have changed. That makes the kernel update their state at once, so
   * that they forward without delay.
   */
  #wakePorts(ns: NamespacePath, bridge: string, ports: ReadonlyMap<string, PortState>, operations: Operation[]): void {
    const raising = operations.filter((o) => o.op === "veth-add" || (o.op === "link-set" && (o.up || o.master)))
    const raised = new Set(raising.flatMap((o) => ("name" in o ? `${o.ns} ${o.name}` : [])))
    for (const { device, workload } of raised.size > 0 ? ports.values() : []) {
      const links = [`${ns} ${bridge}`, `${ns} ${device}`, `${workload.netns} ${workload.ifname}`]
      if (links.some((link) => raised.has(link))) this.deps.kernel.observePort(ns, bridge, device, workload.mac)
    }
  }

  /** Reads the workloads' interfaces of the `inspected` endpoints, and of the ports that are missing or outdated. */
  #observeInterfaces(
    ports: ReadonlyMap<string, PortState>,
    observed: readonly ObservedPort[] | undefined,
    inspected: ReadonlySet<string>,
  ): ObservedInterfaces {
    const { clusterState, presence } = this.deps
    const byName = new Map(observed?.map((port) => [port.name, port]))
    const interfaces = new Map<string, ObservedInterface | null>()
    for (const [id, port] of ports) {
      const found = byName.get(port.device)
      const isNeeded = inspected.has(id) || !found || isPairOutdated(port, found)
      if (!isNeeded || port.workload.unmanaged) continue
      const inside = this.#observeInterface(port)
      // An interface that cannot be read is not missing.
      if (inside === null && presence.holderOf(clusterState.endpoints.get(id)!) !== null) continue
      interfaces.set(id, inside)
      this.deps.unusable.note(port, inside)
      if (inside === null) this.#keepDefaultRoutes(port)
    }
    return interfaces
  }

  /** Reads the workload's interface behind a bridge port. If the workload has renamed it, `port` gets the new name. */
  #observeInterface(port: PortState): ObservedInterface | null {
    const { kernel, onRenamed } = this.deps
    const { netns, ifname, mac, isHost } = port.workload
    const observed = kernel.observeInterface(netns, ifname)
    if (observed?.alias === mark(port.endpointId) || observed?.mac === mac || isHost) return observed
    const renamed = kernel.observeMarked(netns, mark(port.endpointId), mac, port.index)
    if (renamed === null) return observed
    port.workload = { ...port.workload, ifname: renamed.name }
    onRenamed(port.endpointId, ifname, renamed.name)
    return renamed
  }

  /**
   * Keeps an interface that is created again from replacing a default route that the workload has got meanwhile. The new
   * namespace of a followed container is an exception: it gets its routes as in an attach.
   */
  #keepDefaultRoutes(port: PortState): void {
    if (!port.workload.routes.some(({ dst }) => dst === "default")) return
    const { kernel, clusterState, programmed } = this.deps
    const endpoint = clusterState.endpoints.get(port.endpointId)
    if (endpoint && kindOf(endpoint) === "followed" && !programmed.egressPorts.has(endpoint.id)) return
    port.workload = yieldDefaultRoutes(port, kernel.observeWorkload(port.workload.netns)).workload
  }
}

/**
 * Keeps the flags for br_netfilter and hairpin, since the kernel may have services or rules that the cluster state
 * lacks.
 */
function keepBridgeFlags({ bridge, ports }: NetworkState, observed: readonly ObservedPort[]): void {
  bridge.isFiltered = true
  if (!observed.some(({ flags }) => flags?.hairpin)) return
  for (const port of ports.values()) port.flags = { ...port.flags, hairpin: true }
}

/** Joins each observed interface with its namespace and name, for the report of a repair. */
function describe(ports: ReadonlyMap<string, PortState>, interfaces: ObservedInterfaces) {
  return [...interfaces].map(([id, observed]) => ({ ...ports.get(id)!.workload, observed }))
}
