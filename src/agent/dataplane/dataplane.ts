/**
 * Keeps this node's kernel in step with the cluster state, and is all that the rest of the agent sees of that work.
 * `part.ts` has the contract of the parts that write the kernel, `Reconciler` calls them, and `Scheduler` runs their
 * slow work.
 */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import {
  type Bandwidth,
  BRIDGE_NAME,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NamespacePath,
  type RouteState,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { KernelView } from "../../model/kernel/kernel-view.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { Problem } from "../../model/nodes/node.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import type { ServicePortState, TransitState } from "../../model/services/ports.ts"
import { addRoute, limitRate } from "../../overlay/operations.ts"
import { planNewIpv6, withoutTakenDefaults } from "../../overlay/plan-interface.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import type { Repair } from "../events/repair.ts"
import { WatchedNamespaces } from "./drift-watch.ts"
import type { Edge, LostClosures } from "./edge/edge.ts"
import { EndpointPresence } from "./endpoint-presence.ts"
import { turnForSlice } from "./jobs.ts"
import { describe, type KernelHealth } from "./kernel-health.ts"
import { viewOfNetwork } from "./kernel-view.ts"
import type { PartContext } from "./part.ts"
import { createParts, type Parts, type PartsOptions } from "./parts.ts"
import { ProgrammedState } from "./programmed-state.ts"
import { ReconcileTimer } from "./reconcile-timer.ts"
import { Reconciler } from "./reconciler.ts"
import { Removals } from "./removals.ts"
import { Scheduler } from "./scheduler.ts"
import { Scrubber } from "./scrubber.ts"

/** An answer about a published service waits at most this long for the firewall. */
const PORTS_WAIT_MS = 5_000

export interface DataPlaneOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker" | "kernel" | "clock" | "log">,
    PartsOptions {
  /** If true, the timer starts no reconcile, so that differences stay until something else finds them. */
  repairsOff?: boolean
  /** Called with each repaired difference. */
  onRepair: (repair: Repair) => void
  /** Called after each full reconcile, and after a partial check that has repaired something. */
  onReconciled: () => void
  /** Called when new endpoints are in the kernel. Their attach waits for the result, which must not reject. */
  onAttached: () => void | Promise<void>
}

export class DataPlane {
  readonly egress: Parts["egress"]
  readonly containerPorts: Pick<Parts["containerPorts"], "setSandboxes" | "refresh" | "requireClosed" | "release">
  readonly edge: Edge & LostClosures
  readonly presence: EndpointPresence
  readonly routing: Pick<Parts["routing"], "setStarting">
  readonly segments: Pick<Parts["segments"], "follow" | "failure">
  readonly removals: Pick<Removals, "start" | "isBusy" | "isLarge" | "finish">
  readonly #deps: DataPlaneOptions & PartContext
  readonly #parts: Parts
  readonly #timer: ReconcileTimer
  readonly #reconciler: Reconciler
  readonly #watched = new WatchedNamespaces()

  constructor(options: DataPlaneOptions) {
    const { nodeId, clusterState, kernel, clock } = options
    const removals = new Removals(kernel)
    const programmed = new ProgrammedState(
      clusterState,
      nodeId,
      (ns, ifname) => kernel.observeInterface(ns, ifname)?.mtu,
    )
    const timer = new ReconcileTimer({
      clock,
      mustWait: () => this.isPaused || removals.postponesComparison(),
      scrub: () => scrubber.comparisons(),
      isScrubEnough: () => kernel.isWatched() && !this.#parts.links.mayHoldMore,
      isScrubNeeded: () => tryOr(true, () => this.#parts.ports.listeners.haveChanged()),
      reconcile: () => {
        if (!options.repairsOff) this.reconcile({ isUnattended: true })
      },
    })
    const isLocal = (id: string) => programmed.networks.has(id)
    this.#deps = {
      ...options,
      scheduler: new Scheduler({ ...options, removals, isLocal, retrySoon: () => timer.retrySoon() }),
      presence: new EndpointPresence(options),
      timer,
      programmed,
      removals,
      remove: (operations) => this.#reconciler.remove(operations),
      reconcileHost: () => this.#reconciler.reconcileHost(),
    }
    const parts = createParts(this.#deps)
    const reconciler = new Reconciler({ ...this.#deps, timer, parts, attach: (endpoints) => this.attach(endpoints) })
    const scrubber: Scrubber = new Scrubber({ ...this.#deps, parts, reconciler })
    this.#parts = parts
    this.#timer = timer
    this.#reconciler = reconciler
    this.egress = parts.egress
    this.containerPorts = parts.containerPorts
    this.edge = parts.edge
    this.presence = this.#deps.presence
    this.routing = parts.routing
    this.segments = parts.segments
    this.removals = removals
  }

  health(): KernelHealth {
    const { clusterState, kernel, scheduler } = this.#deps
    const problems = scheduler.outOfStep.map((failure) => ({ ...failure, message: describe(failure, clusterState) }))
    return {
      inSync: problems.length === 0,
      lastReconcile: this.#timer.last?.at ?? null,
      reconcileCpuMs: this.#timer.last?.cpuMs ?? null,
      repairs: scheduler.repairs,
      problems,
      conflicts: [...this.#parts.links.conflicts, ...kernel.firewallConflicts()],
      fastPaths: this.#parts.fastPaths.obstacles(),
      hasNativeFirewall: kernel.hasNativeFirewall(),
    }
  }

  problems(): Problem[] {
    return this.#parts.inOrder.flatMap((part) => part.problems?.() ?? [])
  }

  /** Warns of interfaces that are down or lack an address, for the endpoints for which `isRunning` returns true. */
  interfaceProblems(isRunning: (endpoint: EndpointRecord) => boolean): Problem[] {
    return this.#parts.unusable.warnings(isRunning)
  }

  /** Throws `port_taken` if a program of this host listens on one of the ports. */
  requireFreePorts(mappings: readonly PortMapping[]): void {
    this.#parts.ports.listeners.requireFree(mappings)
  }

  /** ovl's own networks that carry connections to the published ports of services between nodes. */
  get transits(): readonly TransitState[] {
    return this.#parts.ports.transits
  }

  /** The published ports of services on this node. The list is the same object until one of them changes. */
  get servicePorts(): readonly ServicePortState[] | undefined {
    return this.#parts.ports.state?.ports
  }

  /** Returns the addresses at which connections of published ports reach a service's member on this node. */
  publishedAddressesOf(endpoint: EndpointRecord): string[] {
    return this.#parts.ports.addressesOf(endpoint)
  }

  /** Resolves when the published ports of services follow the members' present health, or after a limited time. */
  async servicePortsWritten(): Promise<void> {
    const { clock } = this.#deps
    // A change of health that this node has found itself reaches the data plane by a timer.
    await sleep(clock, 0)
    await waitAtMost(clock, PORTS_WAIT_MS, Promise.resolve(this.#parts.firewall.pendingWrite))
  }

  /** Returns the ids of the networks that are in this node's kernel. */
  localNetworks(): Iterable<string> {
    return this.#deps.programmed.networksInKernel()
  }

  localNetwork(networkId: string): NetworkView["local"] {
    const network = this.#deps.programmed.networks.get(networkId)
    return network ? { netns: network.netns, bridge: BRIDGE_NAME, vxlan: VXLAN_NAME } : null
  }

  /** Compares a network in the kernel with its desired state, and writes nothing. Returns null if neither exists. */
  async kernelView(networkId: string): Promise<KernelView | null> {
    await this.#parts.rules.compare(networkId)
    return viewOfNetwork(this.#deps, this.#parts.inOrder, networkId)
  }

  /** Returns the changes that the host's firewall rules need, one line each. */
  firewallDifference(): string[] {
    return this.#parts.firewall.difference()
  }

  /**
   * Resolves when the kernel has all changes so far: links are deleted or created, tables are written, and open connections
   * follow ports, services and members. Returns null if that is so now. It never rejects; failures are in `health()`.
   */
  settled(): Promise<void> | null {
    return this.#deps.scheduler.settled()
  }

  /** True while the last `reconcile` waits and has created nothing yet. `onReconciled` is called when it has ended. */
  get isReconcileDeferred(): boolean {
    return this.#reconciler.isDeferred
  }

  /** True for a moment after a reconcile over many ports. A timer should start no further comparison meanwhile. */
  get isPaused(): boolean {
    return this.#deps.scheduler.isPaused
  }

  /** False while the kernel lacks a change of the rules of a network. */
  get hasCurrentRules(): boolean {
    return this.#parts.rules.isCurrent && this.#parts.edge.isCurrent && this.#parts.containerPorts.isCurrent
  }

  /** Runs a removal that awaits `settled`. Throws what `remove` throws, or `port_not_closed` if a port stays published. */
  closingPorts<T>(remove: () => Promise<T>): Promise<T> {
    return this.#parts.firewall.closingPorts(remove)
  }

  /**
   * Resolves when the interfaces that a reconcile has newly given to endpoints are ready. Await it before starting the
   * command of their workload.
   */
  async reattached(): Promise<void> {
    await this.settled()
    // After a reboot all workloads wait here, and their starts must not add up in one turn.
    await turnForSlice()
    await this.#deps.onAttached()
  }

  /** Returns the namespaces of this node's networks and workloads. The set is the same object while nothing changes. */
  watchedNamespaces(): ReadonlySet<NamespacePath> {
    const { clusterState, nodeId, programmed } = this.#deps
    const hidden = [...programmed.networks.values()].map(({ netns }) => netns)
    hidden.push(...this.#parts.ports.transits.map(({ network }) => network.netns))
    return this.#watched.of(hidden, clusterState.indexOfNode(nodeId).namespaces)
  }

  /** Stops all work and leaves the kernel as it is. Returns a promise if writes have to end first. */
  close(): Promise<void> | undefined {
    this.removals.finish()
    this.#timer.close()
    const writes = this.#parts.inOrder.flatMap((part) => part.close?.() ?? [])
    return writes.length > 0 ? Promise.all(writes).then(() => {}) : undefined
  }

  /** Writes a batch of changes to the kernel. Call this with each batch after the cluster state has applied it. */
  applyBatch(batch: ChangeBatch, source: BatchSource = "cluster"): void {
    this.#reconciler.applyBatch(batch, source)
  }

  /** Lets reconciles remove kernel objects too. Call this when the cluster state has caught up with the cluster. */
  clusterStateSynced(): void {
    this.#reconciler.clusterStateSynced()
  }

  /**
   * Compares everything that ovl has in the kernel, and repairs the differences. It never throws; failures are in
   * `health()`. `isUnattended` means that no caller waits for the result, so unused bridges go in the background.
   */
  reconcile({ isUnattended = false } = {}): void {
    this.#reconciler.reconcile("drift", isUnattended)
  }

  /**
   * Reconciles for endpoints that may have another namespace now. `isNew` means that ovl has just created one, whose missing
   * interfaces do not count as repairs. Many workloads get their interfaces in slices, so await `settled`.
   */
  reconcileMoved(endpoints: readonly EndpointRecord[], isNew: boolean): void {
    this.#reconciler.reconcileMoved(endpoints, isNew)
  }

  /** Resolves when the first reconcile has run. A large node runs it a few turns after the batch from the disk. */
  async started(): Promise<void> {
    await this.#reconciler.pendingStart
  }

  /** Resolves when the last reconcile has ended, with the slices that it has left for later. */
  reconcileEnded(): Promise<void> {
    return this.#reconciler.fullPassEnded()
  }

  /** Repairs namespaces that other programs may have changed, and with `rules` the host's firewall. It never throws. */
  checkNamespaces(namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts = true): void {
    this.#reconciler.checkNamespaces(namespaces, rules, egressPorts)
  }

  /** Reconciles because any namespace may have changed. It does nothing before the cluster state is known. */
  checkAll(): void {
    if (this.#timer.last !== null) this.reconcile()
  }

  /**
   * Writes the changed records of local endpoints by a reconcile whose differences do not count as repairs. Until `ready`
   * settles, which must be soon, the changes that the kernel reports are left to that reconcile.
   */
  async applyChangedRecords(ready: Promise<unknown>): Promise<void> {
    const { scheduler, removals } = this.#deps
    scheduler.expectedChanges++
    try {
      await ready
      await removals.idle()
    } finally {
      scheduler.expectedChanges--
      this.#reconciler.reconcile("change")
      await this.#reconciler.fullPassEnded()
    }
  }

  /**
   * Adds new endpoints to the kernel, all or none, with the networks and the egress bridge that do not exist yet. The
   * firewall gets its rules first. Await `settled` before the call, or it blocks while links are being deleted.
   */
  async attach(endpoints: readonly EndpointRecord[]): Promise<void> {
    const egress = endpoints.some((endpoint) => this.egress.hasPort(endpoint))
    let announced: unknown
    await this.#parts.firewall.whenCovered({ networks: true, egress }, () => {
      this.#reconciler.attach(endpoints)
      announced = this.#deps.onAttached()
    })
    await announced
    await this.#parts.services.awaitTables(endpoints.map(({ networkId }) => networkId))
  }

  /**
   * Resolves when the endpoints' networks have all their rules, or throws `rules_refused`. Call this after `attach`.
   */
  awaitRules(endpoints: readonly EndpointRecord[]): Promise<void> {
    return this.#parts.rules.awaitTables(endpoints.map(({ networkId }) => networkId))
  }

  /**
   * Writes the firewall rules for `attachIpv6Egress` in advance, which is most of its time. Call this with false
   * afterwards. It never throws, because the attach reports what fails.
   */
  expectIpv6Egress(isExpected: boolean): void {
    this.#parts.firewall.expectIpv6Egress(isExpected)
  }

  /** Gives an attached endpoint an egress interface with IPv6 only, in `netns`. It needs no server. */
  attachIpv6Egress(endpoint: EndpointRecord, netns: NamespacePath): Promise<void> {
    return this.#parts.firewall.whenCovered({ networks: true, egress: true, ipv6Egress: true }, () => {
      this.egress.ipv6Only.set(endpoint.id, netns)
      try {
        this.#reconciler.attach([endpoint])
      } catch (error) {
        this.egress.ipv6Only.delete(endpoint.id)
        throw error
      }
      void this.#deps.onAttached()
    })
  }

  /**
   * Removes an endpoint's IPv6-only egress interface, which is gone after `settled`. Call this for each
   * `attachIpv6Egress`, also when the endpoint is gone.
   */
  detachIpv6Egress(id: string): void {
    this.egress.ipv6Only.delete(id)
    this.#reconciler.remove(this.#deps.programmed.egressPortGone(id))
  }

  /** Sets rate limits that the endpoint's record lacks. They last as long as its interfaces. Throws `kernel_refused`. */
  limitBandwidth({ id, networkId, netns, ifname, egress }: EndpointRecord, bandwidth: Bandwidth): void {
    const { kernel, programmed } = this.#deps
    const pairs = [
      { ns: hiddenNamespace(networkId), port: programmed.networks.get(networkId)?.ports.get(id), ifname },
      { ns: HOST_NAMESPACE, port: programmed.egressPorts.get(id), ifname: egress?.ifname },
    ]
    const operations = pairs.flatMap(({ ns, port, ifname }) =>
      port && netns && ifname
        ? [...limitRate(ns, port, bandwidth.ingress), ...limitRate(netns, ifname, bandwidth.egress)]
        : [],
    )
    kernel.apply(operations, "all-or-nothing")
  }

  /** Adds routes that are new in the endpoint's record. An existing default route stays. Throws `kernel_refused`. */
  addRoutes({ netns, ifname }: EndpointRecord, routes: readonly RouteState[]): void {
    if (!netns) return
    const { kernel } = this.#deps
    const free = withoutTakenDefaults(routes, kernel.observeWorkload(netns))
    kernel.apply(
      free.map((route) => addRoute(netns, ifname, route)),
      "all-or-nothing",
    )
  }

  /** Deletes routes that the endpoint's record no longer has, unless the workload has done so. */
  deleteRoutes({ netns, ifname: name }: EndpointRecord, routes: readonly RouteState[]): void {
    const { kernel } = this.#deps
    const present = (netns && kernel.observeInterface(netns, name)?.routes) || []
    const own = routes.filter(({ dst, via }) => present.some((route) => route.dst === dst && route.via === via))
    kernel.apply(
      own.map((route) => ({ op: "route-del", ns: netns!, name, ...route })),
      "best-effort",
    )
  }

  /** Writes the IPv6 address that the egress interface has got in the endpoint's record. Throws `kernel_refused`. */
  addEgressIpv6(id: string): void {
    const { clusterState, kernel } = this.#deps
    const endpoint = clusterState.endpoints.get(id)
    const wanted = endpoint && this.egress.portOf(endpoint)?.workload
    const observed = wanted && kernel.observeInterface(wanted.netns, wanted.ifname)
    if (observed) kernel.apply(planNewIpv6(wanted, observed), "best-effort")
  }

  /** Reads the endpoint's interface on its network. Returns null if the interface or its namespace is gone. */
  observeInterface(endpoint: EndpointRecord): ObservedInterface | null {
    const { netns, ifname } = endpoint
    return netns && this.presence.hasNamespace(endpoint) ? this.#deps.kernel.observeInterface(netns, ifname) : null
  }

  /** Returns true if the endpoint's ports and interfaces are in the kernel as desired. */
  isInSync(endpoint: EndpointRecord): boolean {
    return this.#parts.links.isInSync(endpoint)
  }
}
