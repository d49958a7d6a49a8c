/**
 * Brings Docker's containers under the filter of egress. They leave by Docker's bridges, and no call of the driver names
 * their ports or addresses there, so this part finds both in the kernel. It gives the addresses to the filter, and binds
 * a closed container's ports to them. Until then, the container's gate or the host holds its packets.
 */
import { Timer } from "../../../base/clock.ts"
import { keepOnly } from "../../../base/collections.ts"
import { OvlError, tryOr } from "../../../base/errors.ts"
import { isOfDockerDriver } from "../../../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { CONTAINER_PORTS_TABLE, type ContainerPortsState } from "../../../model/kernel/container-ports.ts"
import { DOCKER_GATEWAY_BRIDGE, type EdgeContainer } from "../../../model/kernel/edge.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../../model/kernel/dataplane.ts"
import { recordsEgress } from "../../../model/networks/network.ts"
import { closingNetworks, recordingNetworks } from "../../../model/rules/egress.ts"
import { hasRemovalOf, touches } from "../../components.ts"
import type { EdgeFilter } from "../edge/edge-filter.ts"
import type { Attach, Part, PartContext, PassRequest, Update } from "../part.ts"
import { ContainerGates } from "./container-gates.ts"
import { type KnownPort, KnownPorts } from "./known-ports.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

/** Before version 28, Docker connects a container some ten milliseconds before its command starts, and does not wait. */
const POLL_MS = 5
/** A container that still starts this long after the last Join is polled more slowly. */
const FAST_POLLS_MAX_MS = 10_000
const SLOW_POLL_MS = 100
const NO_PORTS: ContainerPortsState = { bound: [], admitted: null }

interface Container {
  netns: NamespacePath
  endpointIds: string[]
  isClosed: boolean
  isRecorded: boolean
  /** True from Join until Docker shows the container as running. */
  isStarting: boolean
}

export interface ContainerPortsOptions extends Pick<PartContext, "nodeId" | "clusterState" | "clock"> {
  kernel: Pick<PartContext["kernel"], "containerPorts">
  scheduler: Pick<PartContext["scheduler"], "attempt" | "report" | "mayRemove">
  edge: Pick<EdgeFilter, "setContainer" | "isCurrent" | "hasLostClosure">
}

export class ContainerPorts implements Part {
  /** False while the kernel lacks a change. */
  isCurrent = true
  readonly #ports: KnownPorts
  readonly #gates: ContainerGates
  readonly #poll: Timer
  /** The namespace of each joined endpoint by its id, or null until the driver has started. */
  #sandboxes: ReadonlyMap<string, NamespacePath> | null = null
  #joinedAt = 0
  /** The addresses on `docker_gwbridge` of the containers whose namespace cannot be opened, by its path. */
  readonly #reported = new Map<NamespacePath, string>()
  /** The containers that the filter was given, by namespace. The value is null until it has confirmed them. */
  readonly #registered = new Map<NamespacePath, EdgeContainer | null>()
  /** The contents of the kernel's table, or null before the first reconcile. */
  #written: ContainerPortsState | null = null
  /** The ports that an earlier daemon has admitted during a start, until this one knows the starting container. */
  #inheritedAdmitted: readonly string[] | null = null
  #unrouted: readonly NamespacePath[] = []
  /** True until the gates that an earlier daemon may have left in open containers are removed. */
  #mayHaveStaleGates = true

  constructor(private readonly deps: ContainerPortsOptions) {
    this.#ports = new KnownPorts(deps.kernel.containerPorts)
    this.#gates = new ContainerGates(deps.kernel.containerPorts)
    this.#poll = new Timer(deps.clock, () => this.refresh())
  }

  /** Sets the namespace of each endpoint between Join and Leave. Its record gets that only when the container runs. */
  setSandboxes(sandboxes: ReadonlyMap<string, NamespacePath>): void {
    this.#sandboxes = sandboxes
    const joined = new Set(sandboxes.values())
    keepOnly(this.#reported, joined)
    this.#joinedAt = this.deps.clock.monotonic()
    this.refresh()
  }

  /** Holds the packets of these starting containers, which lack their routes. Repeat the call often while there are any. */
  setUnrouted(namespaces: readonly NamespacePath[]): void {
    const hadAny = this.#unrouted.length > 0
    this.#unrouted = namespaces
    if (hadAny || namespaces.length > 0) this.refresh()
  }

  /** Filters a container whose namespace cannot be opened by the address that Docker reports on `docker_gwbridge`. */
  setReportedAddress(netns: NamespacePath, address: string): void {
    this.#reported.set(netns, address)
    this.refresh()
  }

  /** Reads the ports of the starting containers, and of the container in `netns`. Never throws. */
  refresh(netns?: NamespacePath): void {
    if (netns !== undefined) this.#outdate(netns)
    if (this.#written) this.#attempt(() => this.#update())
  }

  /** Throws `rules_refused` if a container with these endpoints must be closed, and the kernel would not hold it. */
  requireClosed(endpoints: readonly EndpointRecord[]): void {
    const [network] = closingNetworks(this.deps.clusterState, endpoints)
    if (!network || (this.#written && this.isCurrent)) return
    throw new OvlError("rules_refused", `network ${network.name}: cannot close the container's egress`, {
      hint: "`ovl status` has the reason",
    })
  }

  /** Frees the ports of a container that Docker has disconnected from its last network of ovl. Call it after Leave. */
  release(netns: NamespacePath): void {
    if (!this.#containers().some((each) => each.netns === netns)) {
      this.#ports.forget(netns)
      // The removal fails only if the container has ended.
      tryOr(undefined, () => this.deps.kernel.containerPorts.setGate(netns, null))
    }
    this.refresh(netns)
  }

  applyBatch({ snapshot, changes, localEndpoints }: Update): void {
    const own = localEndpoints.filter(isOfDockerDriver)
    for (const endpoint of own) this.#outdate(this.#namespaceOf(endpoint))
    const mayHaveLost = this.#registered.size > 0 && hasRemovalOf(changes, "endpoint")
    if (snapshot || own.length > 0 || mayHaveLost || touches(changes, "network")) this.refresh()
  }

  beginPass({ endpoints, withHost, namespaces }: PassRequest): void {
    for (const endpoint of endpoints) this.#outdate(this.#namespaceOf(endpoint))
    this.#attempt(() => {
      if (!this.#written) this.#takeOver()
      else if (withHost || namespaces.has(HOST_NAMESPACE)) this.#repair(this.#written)
      this.#update()
    })
  }

  attach({ endpoints }: Attach): void {
    if (this.#outdateGates(endpoints)) this.refresh()
  }

  /** The filter confirms containers only after its own part of the first reconcile, or of a repair. */
  endPass({ withHost, endpoints }: Pick<PassRequest, "withHost" | "endpoints">): void {
    // With the cluster state from the disk, the filter may keep its former table and confirm nothing.
    if (withHost && this.deps.scheduler.mayRemove) this.#withdrawUnfiltered()
    if (this.#outdateGates(endpoints) || this.#hasUnconfirmed) this.refresh()
  }

  problems(): Problem[] {
    return this.#ports.orphans.map(({ device, bridge, addresses }) =>
      newProblem("container_egress_blocked", {
        message: `the container with ${addresses[0] ?? device} on ${bridge} had closed egress and has lost its endpoints: it reaches nothing there`,
        hint: "restart the container; if its network was removed, follow the warning about that instead",
      }),
    )
  }

  close(): void {
    this.#poll.close()
  }

  get #hasUnconfirmed(): boolean {
    return this.#registered.values().some((container) => container === null)
  }

  #outdate(netns: NamespacePath): void {
    this.#ports.outdate(netns)
    this.#gates.outdate(netns)
  }

  /** ovl may have created the interfaces of these endpoints. Returns true if a gate must open for one of them. */
  #outdateGates(endpoints: readonly EndpointRecord[]): boolean {
    return endpoints.filter((endpoint) => this.#gates.outdate(this.#namespaceOf(endpoint))).length > 0
  }

  #attempt(step: () => void): void {
    this.isCurrent = false
    this.deps.scheduler.attempt({ part: "ports of containers" }, () => {
      step()
      this.isCurrent = true
    })
  }

  #takeOver(): void {
    const installed = this.deps.kernel.containerPorts.installed()
    this.#ports.inherit(installed?.bound ?? [])
    this.#written = installed ?? NO_PORTS
    this.#inheritedAdmitted = this.#written.admitted
  }

  #repair(state: ContainerPortsState): void {
    const { kernel, scheduler } = this.deps
    if (isEmpty(state) || !kernel.containerPorts.ensure(state)) return
    const object = `table bridge ${CONTAINER_PORTS_TABLE}`
    const finding = { object, expected: "as ovl made it", found: "missing or changed" }
    scheduler.report({ findings: [finding], plan: `nf_tables: replace ${object}` })
  }

  #update(): void {
    const { clock, kernel, scheduler } = this.deps
    if (!this.#isNeeded()) return
    const containers = this.#containers()
    const starting = containers.filter(({ isStarting, isRecorded }) => isStarting && isRecorded)
    if (starting.length > 0)
      this.#poll.set(clock.monotonic() - this.#joinedAt < FAST_POLLS_MAX_MS ? POLL_MS : SLOW_POLL_MS)
    const lacksPort = ({ netns, isClosed }: Container) => isClosed && !this.#ports.isOn(netns, DOCKER_GATEWAY_BRIDGE)
    const mustHold = () => this.#unrouted.length > 0 || starting.some(lacksPort)
    // The host is read before the containers, so a live port that none of them has is another container's.
    const livePorts = mustHold() ? kernel.containerPorts.livePorts() : null
    for (const { netns } of starting) this.#outdate(netns)
    const hasUnknown = this.#mayLackContainer()
    if (!hasUnknown) this.#inheritedAdmitted = null
    this.#ports.update(containers, hasUnknown || !scheduler.mayRemove, this.#lostContainers())
    const recorded = containers.filter(({ isRecorded }) => isRecorded)
    for (const container of recorded) this.#register(container)
    const closed = recorded.filter(({ isClosed }) => isClosed).flatMap(({ netns }) => this.#ports.of(netns))
    const bound = [
      ...closed.map((port) => binding(port, port.isFiltered)),
      ...this.#ports.orphans.map((port) => binding(port, false)),
    ]
    const admitted = livePorts && mustHold() ? this.#withoutUnrouted(livePorts) : null
    // A gate must exist before the host stops holding its container, and may open only for ports that are bound.
    for (const container of starting) this.#updateGate(container)
    this.#write({ bound, admitted: this.#inheritedAdmitted ?? admitted })
    for (const container of containers) this.#updateGate(container)
    this.#gates.keepOnly(containers.map(({ netns }) => netns))
    if (scheduler.mayRemove) this.#mayHaveStaleGates = false
    this.#unregisterOthers(recorded)
    if (this.#hasUnconfirmed) this.#poll.setUnlessPending(SLOW_POLL_MS)
  }

  #withoutUnrouted(devices: readonly string[]): string[] {
    const interfaces = this.#unrouted.flatMap((netns) => this.deps.kernel.containerPorts.interfacesOf(netns))
    return devices.filter((device) => !interfaces.some(({ port }) => port?.device === device))
  }

  #updateGate({ netns, isClosed }: Container): void {
    const isBound = (device: string) => this.#written!.bound.some((port) => port.device === device)
    const devices = this.#ports.of(netns).map(({ device }) => device)
    if (isClosed) this.#gates.set(netns, devices.filter(isBound))
    else if (this.deps.scheduler.mayRemove) this.#gates.set(netns, null)
  }

  /** A node that does not use the filter of egress reads neither its endpoints nor the kernel. */
  #isNeeded(): boolean {
    const { clusterState, nodeId } = this.deps
    if (this.#mayHaveStaleGates || this.#unrouted.length > 0) return true
    if (this.#registered.size > 0 || !isEmpty(this.#written!)) return true
    const networks = [...clusterState.indexOfNode(nodeId).byNetwork.keys()].flatMap(
      (id) => clusterState.networks.get(id) ?? [],
    )
    return networks.some(recordsEgress) || this.#endpoints().some(this.deps.edge.hasLostClosure)
  }

  #register({ netns, endpointIds }: Container): void {
    const ports = this.#ports.of(netns)
    const addresses = ports.flatMap(({ bridge, addresses }) => addresses.map((address) => ({ bridge, address })))
    const reported = this.#reported.get(netns)
    if (reported && ports.length === 0) addresses.push({ bridge: DOCKER_GATEWAY_BRIDGE, address: reported })
    const container = { endpointIds, addresses }
    const isKnown = Bun.deepEquals(this.#registered.get(netns), container)
    const isFiltered = isKnown || this.deps.edge.setContainer(netns, container)
    this.#registered.set(netns, isFiltered ? container : null)
    if (isFiltered) for (const port of ports) port.isFiltered = port.addresses.length > 0
  }

  /** After a failed write of the filter, each port passes again only if the filter confirms its container. */
  #withdrawUnfiltered(): void {
    if (this.deps.edge.isCurrent) return
    for (const netns of this.#registered.keys()) {
      this.#registered.set(netns, null)
      for (const port of this.#ports.of(netns)) port.isFiltered = false
    }
  }

  #unregisterOthers(recorded: readonly Container[]): void {
    const wanted = new Set(recorded.map(({ netns }) => netns))
    for (const netns of this.#registered.keys()) {
      if (wanted.has(netns)) continue
      this.deps.edge.setContainer(netns, null)
      this.#registered.delete(netns)
    }
  }

  #write(state: ContainerPortsState): void {
    if (Bun.deepEquals(state, this.#written)) return
    this.deps.kernel.containerPorts.ensure(isEmpty(state) ? null : state)
    this.#written = state
  }

  #containers(): Container[] {
    const { clusterState } = this.deps
    const byNamespace = Map.groupBy(this.#endpoints(), (endpoint) => this.#namespaceOf(endpoint))
    byNamespace.delete(HOST_NAMESPACE)
    const hasLostClosure = (endpoints: EndpointRecord[]) => endpoints.some(this.deps.edge.hasLostClosure)
    return Array.from(byNamespace, ([netns, endpoints]) => ({
      netns,
      endpointIds: endpoints.map(({ id }) => id).sort(),
      isClosed: closingNetworks(clusterState, endpoints).length > 0 || hasLostClosure(endpoints),
      isRecorded: recordingNetworks(clusterState, endpoints).length > 0 || hasLostClosure(endpoints),
      isStarting: endpoints.some((endpoint) => endpoint.netns === HOST_NAMESPACE),
    }))
  }

  /** Whether a closed container may run that has no namespace in the cluster state, or no endpoint in its saved copy. */
  #mayLackContainer(): boolean {
    const { clusterState, scheduler } = this.deps
    const isFromDisk = !scheduler.mayRemove
    if (this.#sandboxes) return isFromDisk && this.#sandboxes.keys().some((id) => !clusterState.endpoints.has(id))
    const unplaced = this.#endpoints().filter(({ netns }) => netns === HOST_NAMESPACE)
    return isFromDisk || closingNetworks(clusterState, unplaced).length > 0
  }

  #lostContainers(): NamespacePath[] | null {
    const { endpoints } = this.deps.clusterState
    return this.#sandboxes && [...this.#sandboxes].flatMap(([id, netns]) => (endpoints.has(id) ? [] : netns))
  }

  #endpoints(): EndpointRecord[] {
    return this.deps.clusterState.endpointsOfNode(this.deps.nodeId).filter(isOfDockerDriver)
  }

  #namespaceOf({ id, netns }: EndpointRecord): NamespacePath {
    return this.#sandboxes?.get(id) ?? netns ?? HOST_NAMESPACE
  }
}

function binding({ device, mac, addresses }: KnownPort, mayPass: boolean) {
  return { device, mac, addresses: mayPass ? addresses : [] }
}

function isEmpty({ bound, admitted }: ContainerPortsState): boolean {
  return bound.length === 0 && admitted === null
}
