/**
 * Keeps this node's kernel in step with the catalog. `applyBatch` turns a change into the few operations that it needs,
 * `checkNamespaces` repairs what other programs have changed in some namespaces, and `reconcile` compares everything.
 * All are synchronous: nothing else of this process runs between reading the kernel and writing to it. Only the links
 * of removed endpoints and networks are deleted in the background (`Removals`), and the firewall is written there.
 */
import { Timer } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import {
  type Bandwidth,
  BRIDGE_NAME,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NamespacePath,
  type RouteState,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isHost } from "../../model/endpoint-kind.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import type { KernelView } from "../../model/kernel/kernel-view.ts"
import { notFound } from "../../model/lookup.ts"
import type { NetworkView } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import type { PortMapping } from "../../model/port-mapping.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { desiredNetwork } from "../../overlay/desired-network.ts"
import { removeTransit } from "../../overlay/services/transits.ts"
import { kernelView } from "../../overlay/kernel-view.ts"
import { planNewIpv6, withoutTakenDefaults } from "../../overlay/plan-interface.ts"
import { addRoute, isTeardown, limitRate } from "../../overlay/operations.ts"
import { ServiceAddresses } from "./services/service-addresses.ts"
import { Ingress, type IngressContext } from "./services/ingress.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { AntiSpoofSync } from "./anti-spoof.ts"
import { WatchedNamespaces } from "./drift-watch.ts"
import { Reconciler } from "./reconciler.ts"
import type { Repair } from "../events/repair.ts"
import { RepairTracker } from "./repair-tracker.ts"
import { type FirewallNeeds, HostFirewall } from "./host-firewall.ts"
import { HostGuard } from "./host-guard.ts"
import { EgressBridge, type EgressBridgeOptions } from "./egress-bridge.ts"
import { keptValues } from "./kept-values.ts"
import { NetworkFilters } from "./network-filters.ts"
import { planAttach } from "./plan-attach.ts"
import { EndpointPresence } from "./endpoint-presence.ts"
import { ProgrammedState } from "./programmed-state.ts"
import type { KernelHealth } from "./kernel-health.ts"
import { ReconcileTimer } from "./reconcile-timer.ts"
import { Removals } from "./removals.ts"
import { Scrubber, scrubComparisons } from "./scrubber.ts"
import { SecureSubnets } from "./secure-subnets.ts"

/** The VNIs of networks without a device on this node reach the firewall this long after the last of them. */
const VNI_WRITE_DELAY_MS = 500

export interface DataPlaneOptions
  extends Omit<EgressBridgeOptions, "programmed">,
    IngressContext,
    Pick<AgentContext, "clock"> {
  /** No reconcile runs on a timer. */
  repairsOff?: boolean
  /** Called with each repaired difference. */
  onRepair: (repair: Repair) => void
  /** Called after each full reconcile, and after a partial check that repaired something. */
  onReconciled: () => void
  /** Called when the owner of a namespace has renamed an endpoint's interface. */
  onRenamed: (endpointId: string, before: string, after: string) => void
  /** Called when new endpoints are in the kernel. */
  onAttached: () => void
  /** Called with all published ports when they may have changed. */
  onPublished?: (ports: readonly PublishedPort[]) => void
}

export class DataPlane {
  readonly #o: DataPlaneOptions
  readonly egress: EgressBridge
  readonly presence: EndpointPresence
  readonly removals: Removals
  readonly services: ServiceAddresses
  readonly filters: NetworkFilters
  readonly ingress: Ingress
  readonly #programmed: ProgrammedState
  readonly #repairs: RepairTracker
  readonly #reconciler: Reconciler
  readonly #firewall: HostFirewall
  readonly #guard: HostGuard
  readonly #antiSpoof: AntiSpoofSync
  readonly #secure: SecureSubnets
  readonly #timer: ReconcileTimer
  /** Local endpoints whose changed records the next scrub compares: a container's changes several times at its start. */
  readonly #changedEndpoints = new Set<string>()
  readonly #watched = new WatchedNamespaces()
  /**
   * Pending while the firewall lacks the VNIs of new networks. Nothing waits for this write, and several
   * networks share it: such a network has no VXLAN device here before its first attach, which writes the rules first.
   */
  readonly #vniWrite: Timer
  /** Set while changed transits wait for their rules. */
  #transitChange: Promise<void> | null = null
  /** Calls of `applyChangedRecords` and `#followTransits` that wait. */
  #pendingChanges = 0
  /** Of a limited node. Their change comes as a snapshot, whose differences are no repairs. */
  #tenants: string | undefined
  /** Set while a reconcile waits for the firewall, whose rules do not cover yet what it has to create. */
  deferredReconcile: Promise<void> | null = null

  constructor(options: DataPlaneOptions) {
    this.#o = options
    this.#vniWrite = new Timer(options.clock, () => this.#writeVnis())
    this.#programmed = new ProgrammedState(
      options.catalog,
      options.nodeId,
      (ns, ifname) => options.kernel.observeInterface(ns, ifname)?.mtu,
    )
    this.presence = new EndpointPresence(options)
    this.removals = new Removals(options.kernel)
    this.egress = new EgressBridge({
      ...options,
      programmed: this.#programmed,
      forwardsIpv6: () => this.ingress.hasIpv6,
    })
    this.#repairs = new RepairTracker(options)
    const ofTables = {
      ...{ ...options, programmed: this.#programmed, repairs: this.#repairs },
      isAdditiveOnly: () => this.#reconciler.additiveOnly,
      onFailed: () => this.#timer.retrySoon(),
    }
    this.services = new ServiceAddresses(ofTables)
    this.filters = new NetworkFilters(ofTables)
    this.ingress = new Ingress({ ...options, repairs: this.#repairs, isCached: () => this.#reconciler.additiveOnly })
    this.#secure = new SecureSubnets({ ...options, presence: this.presence, repairs: this.#repairs })
    this.#antiSpoof = new AntiSpoofSync({ ...options, repairs: this.#repairs })
    this.#guard = new HostGuard({ ...options, ...this.#parts(), onFailed: () => this.#timer.retrySoon() })
    this.#firewall = new HostFirewall({
      ...options,
      ...this.#parts(),
      needs: () => ({ networks: this.#reconciler.hasNetworks, egress: this.#reconciler.hasEgress }),
      onFailed: () => this.#timer.retrySoon(),
    })
    this.#reconciler = new Reconciler({
      ...{ ...options, ...this.#parts(), firewall: this.#firewall, secure: this.#secure, removals: this.removals },
      guard: this.#guard,
      remove: (operations) => this.#remove(operations),
    })
    this.#timer = this.#createTimer()
  }

  #parts() {
    const { presence, egress, services, filters, ingress } = this
    return {
      presence,
      egress,
      services,
      filters,
      ingress,
      programmed: this.#programmed,
      antiSpoof: this.#antiSpoof,
      repairs: this.#repairs,
    }
  }

  #createTimer(): ReconcileTimer {
    const { clock, kernel } = this.#o
    const comparisons = scrubComparisons({
      ...this.#o,
      ...this.#parts(),
      changed: this.#changedEndpoints,
      repairHost: () => {
        this.ingress.readHost(false)
        this.#reconciler.repairFirewall()
        if (!this.#transitChange) this.ingress.repairTransits()
      },
      onEgress: (desired) => this.#reconciler.findConflicts(desired),
    })
    const mustWait = () => this.removals.postponesComparison()
    return new ReconcileTimer({
      clock,
      mustWait,
      scrubber: new Scrubber({ clock, mustWait, ...comparisons }),
      isScrubEnough: () => kernel.isWatched() && !this.#reconciler.mayHoldMore,
      reconcile: () => {
        if (!this.#o.repairsOff) this.reconcile({ isUnattended: true })
      },
    })
  }

  health(): KernelHealth {
    const { problems, count } = this.#repairs
    return {
      inSync: problems.length === 0,
      lastReconcile: this.#timer.last?.at ?? null,
      reconcileCpuMs: this.#timer.last?.cpuMs ?? null,
      repairs: count,
      problems,
      conflicts: this.#reconciler.conflicts,
    }
  }

  problems(): Problem[] {
    return this.ingress.problems()
  }

  /** Errors: port_taken (conflict), if a program of this host listens on one of the ports. */
  requireFreePorts(mappings: readonly PortMapping[]): void {
    this.ingress.listeners.requireFree(mappings)
  }

  /** Ids of the networks that are in this kernel. */
  localNetworks(): Iterable<string> {
    return this.#programmed.networks.keys()
  }

  localNetwork(networkId: string): NetworkView["local"] {
    const programmed = this.#programmed.networks.get(networkId)
    return programmed ? { netns: programmed.netns, bridge: BRIDGE_NAME, vxlan: VXLAN_NAME } : null
  }

  /** Compares the kernel with the desired state, without changes. Null where there is neither. */
  kernelView(networkId: string): KernelView | null {
    const { kernel, catalog } = this.#o
    this.removals.finish()
    const view = this.presence.viewpoint((endpoint) => endpoint.networkId === networkId)
    const observed = kernel.observeNetwork(hiddenNamespace(networkId))
    const desired = desiredNetwork(catalog, view, networkId)
    const more = desired && observed ? [...this.filters.rows(networkId), ...this.services.rows(networkId)] : []
    const found = kernelView(desired, observed, catalog.endpointsOf(networkId), more)
    const kept = desired && observed ? keptValues(this.#o, desired.ports, observed.ports) : []
    return found && kept.length > 0 ? { ...found, kept } : found
  }

  /** The changes that the host's firewall rules need, one line each. */
  firewallDifference(): string[] {
    if (this.#vniWrite.isPending) this.#writeVnis()
    return this.#firewall.difference()
  }

  /** Resolves when the firewall has followed the changes so far; null if it has. Never rejects. */
  get pendingRules(): Promise<unknown> | null {
    return this.#transitChange ?? this.#firewall.pendingWrite
  }

  /** As `pendingRules`, after the removals that have begun; also waits until open connections follow services and members. */
  async settled(): Promise<void> {
    await this.removals.idle()
    await this.pendingRules
    await this.services.pending
    await this.filters.released.pending
  }

  get isSettled(): boolean {
    return !this.removals.isBusy && !this.pendingRules && !this.services.pending && !this.filters.released.pending
  }

  /** As `pendingRules`; also waits until open connections follow the published ports that came or went. */
  portsSettled(): Promise<void> {
    return this.#firewall.settled()
  }

  /** Runs a removal that waits for `portsSettled`. Errors: those of `remove`; port_not_closed. */
  closingPorts(remove: () => Promise<void>): Promise<void> {
    return this.#firewall.closingPorts(remove)
  }

  /** Hidden and workload namespaces. Returns the same set while nothing changes. */
  watchedNamespaces(): ReadonlySet<NamespacePath> {
    const hidden = [...this.#programmed.networks.values()].map(({ netns }) => netns)
    hidden.push(...this.ingress.transits.map(({ network }) => network.netns))
    return this.#watched.of(hidden, this.#o.catalog.indexOfNode(this.#o.nodeId).namespaces)
  }

  close(): Promise<void> | undefined {
    this.removals.finish()
    if (this.#vniWrite.isPending) this.#writeVnis()
    this.#timer.close()
    this.#antiSpoof.close()
    return this.#firewall.close()
  }

  /**
   * Reconciles with the catalog read from disk, before any server has answered. It may be outdated, so nothing is
   * removed from the kernel.
   */
  #restoreFromCache(): void {
    this.#reconciler.additiveOnly = true
    this.reconcile()
  }

  /** Call when the catalog has caught up with the cluster. From now on a reconcile removes objects too. */
  catalogSynced(): void {
    if (!this.#reconciler.additiveOnly) return
    this.#reconciler.additiveOnly = false
    this.reconcile()
  }

  /**
   * Compares everything ovl has in the kernel and repairs the differences. Never throws; failures are in `health()`.
   * `isUnattended`: no caller waits for the result, so unused bridges are removed in the background.
   */
  reconcile({ isUnattended = false } = {}): void {
    this.removals.finish()
    if (this.#timer.last === null) this.#repairs.attempt("egress bridge", () => this.egress.recoverIpv6Only())
    this.#changedEndpoints.clear()
    this.#timer.measure(() => {
      const outcome = this.#o.kernel.withCachedFacts(() => this.#reconciler.reconcileAll(isUnattended))
      // Again until endpoints without a namespace are withdrawn, or have it back.
      if (outcome !== "complete") this.#timer.requestReconcile()
      if (outcome === "deferred") this.deferredReconcile ??= this.#reconcileAfterRules()
      return this.#repairs.problems.length === 0
    })
    if (this.deferredReconcile) return
    this.#repairs.isStarting = false
    this.#o.onReconciled()
  }

  /** What it finds missing was never created, so it is no repair. */
  async #reconcileAfterRules(): Promise<void> {
    while (this.pendingRules) await this.pendingRules
    this.deferredReconcile = null
    if (!this.#timer.isClosed) this.#repairs.unreported(() => this.reconcile())
    await this.deferredReconcile
  }

  /**
   * Call when others may have changed something in these namespaces or, with `rules`, in the host's firewall. Repairs
   * by difference. The cost depends on what is in these namespaces. Never throws.
   */
  checkNamespaces(namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts = true): void {
    // Without a catalog there is no desired state to compare with.
    if (this.#timer.last === null || this.#pendingChanges > 0) return
    this.removals.finish()
    if (!this.#reconciler.checkNamespaces(namespaces, rules, egressPorts)) return
    this.#timer.requestReconcile()
    this.#o.onReconciled()
  }

  /** Call when it is unknown which namespaces changed. */
  checkAll(): void {
    if (this.#timer.last !== null) this.reconcile()
  }

  /** Call with each batch after the catalog has applied it. */
  applyBatch(batch: ChangeBatch, source: BatchSource = "cluster"): void {
    const tenantsBefore = this.#tenants
    if (batch.snapshot) this.#tenants = this.#o.catalog.nodes.get(this.#o.nodeId)?.tenants?.join()
    if (source === "disk") return this.#restoreFromCache()
    // First: the steps below may start a reconcile, which relies on the rules having followed the batch.
    const refiltered = this.filters.applyBatch(batch)
    if (batch.snapshot || batch.changes.some(({ type }) => type === "service"))
      this.#antiSpoof.followChecks(this.localNetworks())
    if (batch.snapshot && !this.#reconciler.additiveOnly) this.#followRemoteEndpoints()
    const needsReconcile = batch.snapshot || this.#programmed.needsReconcile(batch.changes)
    if (!needsReconcile) this.#applyChanges(batch)
    this.#reconcileChanged([...refiltered, ...this.services.applyChanges()])
    if (this.#tenants !== tenantsBefore) this.#repairs.unreported(() => this.reconcile())
    else if (needsReconcile) this.reconcile()
    else this.#updateIngress(batch)
  }

  /** The first and the last service of a network change its bridge, ports and rules, and so do closing and opening. */
  #reconcileChanged(namespaces: readonly NamespacePath[]): void {
    if (namespaces.length === 0) return
    this.removals.finish()
    this.#repairs.unreported(() => this.#reconciler.checkNamespaces(new Set(namespaces), false, false))
  }

  #applyChanges(batch: ChangeBatch): void {
    const hasNewPaths = this.#programmed.hasNewPaths(batch.changes)
    if (hasNewPaths) this.#followRemoteEndpoints()
    const isLocalNetwork = ({ type, id }: Change) => type === "network" && this.#programmed.networks.has(id)
    if (hasNewPaths || batch.changes.some(isLocalNetwork)) this.#timer.requestReconcile()
    for (const { type, value } of batch.changes) {
      if (type !== "endpoint" || value?.nodeId !== this.#o.nodeId) continue
      if (!this.presence.isAttaching(value)) this.#changedEndpoints.add(value.id)
      // A container's interface has been placed, or has a new namespace.
      this.#secure.containEach([value])
      if (value.linkLocal) this.#antiSpoof.updatePort(value)
    }
    this.#reconcileOnFailure(() => {
      const operations = this.#programmed.operationsFor(batch.changes)
      const teardown = operations.filter(isTeardown)
      const others = operations.filter((each) => !isTeardown(each))
      if (others.length > 0) this.#o.kernel.apply(others, "best-effort")
      if (teardown.length > 0) return this.#remove(teardown)
      const onlyVnis = batch.changes.length > 0 && batch.changes.every((change) => this.#onlyAddsVni(change))
      if (onlyVnis) this.#vniWrite.set(VNI_WRITE_DELAY_MS)
      // An attach updates the rules itself.
      else if (!this.#isOnlyAttaches(batch)) this.#firewall.update()
    })
  }

  #isOnlyAttaches({ changes }: ChangeBatch): boolean {
    const isAttach = ({ type, value }: Change) =>
      type === "endpoint" && value !== null && this.presence.isAttaching(value)
    return changes.length > 0 && changes.every(isAttach)
  }

  #updateIngress(batch: ChangeBatch): void {
    const { transits: before, version } = this.ingress
    this.#reconcileOnFailure(() => this.ingress.applyBatch(batch))
    const { transits } = this.ingress
    if (this.ingress.version === version && transits === before) return
    if (transits === before) return this.#firewall.update()
    const gone = before.filter(({ id }) => !transits.some((each) => each.id === id))
    for (const { network } of gone) this.#remove(removeTransit(network))
    this.#transitChange ??= this.#followTransits()
  }

  /** The egress bridge comes and goes with them, unless it has ports. Reported changes are left to this comparison. */
  async #followTransits(): Promise<void> {
    this.#pendingChanges++
    this.#firewall.update()
    do await Promise.all([this.removals.idle(), this.#firewall.pendingWrite])
    while (this.#firewall.pendingWrite)
    this.#pendingChanges--
    this.#transitChange = null
    if (this.#timer.isClosed) return
    this.removals.finish()
    this.#repairs.unreported(() => this.#reconciler.checkNamespaces(new Set([HOST_NAMESPACE]), false, true))
    if (this.#repairs.problems.length > 0) this.#timer.retrySoon()
    if (!this.removals.isBusy) this.#firewall.update()
    await this.removals.idle()
    await this.#firewall.pendingWrite
  }

  /** The rules for the links stay until these are gone. */
  #remove(operations: readonly Operation[]): void {
    this.removals.start(operations, () =>
      this.#reconcileOnFailure(() => {
        this.#o.kernel.apply(operations, "best-effort")
        this.#antiSpoof.operationsApplied(operations)
        this.#guard.check()
        this.#firewall.update()
      }),
    )
  }

  #reconcileOnFailure(change: () => void): void {
    try {
      change()
    } catch (error) {
      const { log, catalog } = this.#o
      log.error("cannot apply a change to the kernel", { revision: catalog.revision, why: asOvlError(error).message })
      this.reconcile()
    }
  }

  #writeVnis(): void {
    this.#vniWrite.cancel()
    this.#firewall.update()
  }

  #onlyAddsVni({ type, id, value }: Change): boolean {
    return type === "network" && value !== null && !value.secure && !this.#programmed.networks.has(id)
  }

  /** Remote endpoints that came, went or moved are changes; a reconcile would report them as repairs. */
  #followRemoteEndpoints(): void {
    this.#repairs.attempt("remote endpoints", () =>
      this.#o.kernel.apply(this.#programmed.rowOperations(), "best-effort"),
    )
  }

  /**
   * Adds new endpoints to the kernel, in order, with the egress port of each record and the networks
   * and egress bridge that do not exist yet. All are added or none, after the firewall has their rules. Wait for
   * `removals.idle()` first.
   */
  attach(endpoints: readonly EndpointRecord[]): Promise<void> {
    const egress = endpoints.some((endpoint) => this.egress.hasPort(endpoint))
    return this.#whenCovered({ networks: true, egress }, () => this.#addEndpoints(endpoints))
  }

  async #whenCovered(needs: FirewallNeeds, create: () => void): Promise<void> {
    this.removals.finish()
    try {
      await this.#firewall.whenCovered(needs, create)
    } catch (error) {
      this.#firewall.update()
      this.#timer.requestReconcile()
      await this.pendingRules
      throw error
    }
  }

  #addEndpoints(endpoints: readonly EndpointRecord[]): void {
    this.removals.finish()
    // Its network may have been removed while the rules were written.
    const gone = endpoints.find(({ id }) => !this.#o.catalog.endpoints.has(id))
    if (gone) throw notFound("endpoint", gone.name, [])
    if (endpoints.some(isHost)) this.#guard.write()
    const writeServices = this.services.prepareAttach(endpoints)
    const absent = () => this.presence.othersAbsent(endpoints)
    this.filters.beforeAttach(endpoints, () => {
      const plan = planAttach({ ...this.#o, ...this.#parts(), endpoints, absent })
      this.#antiSpoof.applyAttach(plan)
      plan.recordProgrammed()
    })
    writeServices()
    this.#secure.containNew(endpoints)
    this.presence.attached(endpoints)
    this.#o.onAttached()
  }

  /** Sets limits that the endpoint's record lacks. They last as long as its interfaces. Errors: kernel_refused. */
  limitBandwidth({ id, networkId, netns, ifname, egress }: EndpointRecord, bandwidth: Bandwidth): void {
    const pairs = [
      { ns: hiddenNamespace(networkId), port: this.#programmed.networks.get(networkId)?.ports.get(id), ifname },
      { ns: HOST_NAMESPACE, port: this.#programmed.egressPorts.get(id), ifname: egress?.ifname },
    ]
    const operations = pairs.flatMap(({ ns, port, ifname }) =>
      port && netns && ifname
        ? [...limitRate(ns, port, bandwidth.ingress), ...limitRate(netns, ifname, bandwidth.egress)]
        : [],
    )
    this.#o.kernel.apply(operations, "all-or-nothing")
  }

  /** Adds routes that are new in the endpoint's record. Another default route stays. Errors: kernel_refused. */
  addRoutes({ netns, ifname }: EndpointRecord, routes: readonly RouteState[]): void {
    if (!netns) return
    const free = withoutTakenDefaults(routes, this.#o.kernel.observeWorkload(netns))
    this.#o.kernel.apply(
      free.map((route) => addRoute(netns, ifname, route)),
      "all-or-nothing",
    )
  }

  /** Deletes routes that the endpoint's record no longer has, unless the workload has done so. */
  deleteRoutes({ netns, ifname: name }: EndpointRecord, routes: readonly RouteState[]): void {
    const present = (netns && this.#o.kernel.observeInterface(netns, name)?.routes) || []
    const own = routes.filter(({ dst, via }) => present.some((each) => each.dst === dst && each.via === via))
    this.#o.kernel.apply(
      own.map((route) => ({ op: "route-del", ns: netns!, name, ...route })),
      "best-effort",
    )
  }

  /** Call when the egress interface has got an IPv6 address in the endpoint's record. Errors: kernel_refused. */
  addEgressIpv6(id: string): void {
    const { catalog, kernel } = this.#o
    const endpoint = catalog.endpoints.get(id)
    const wanted = endpoint && this.egress.portOf(endpoint)?.workload
    const observed = wanted && kernel.observeInterface(wanted.netns, wanted.ifname)
    if (observed) kernel.apply(planNewIpv6(wanted, observed), "best-effort")
  }

  /**
   * Writes the rules for `attachIpv6Egress` in advance, which is most of its time. Call with false afterwards. Never
   * throws: the attach reports what fails.
   */
  expectIpv6Egress(isExpected: boolean): void {
    this.#firewall.expectsIpv6Egress = isExpected
    this.#firewall.update()
  }

  /** Gives an attached endpoint a way out by IPv6 only, in `netns`. Needs no server. Errors: those of `attach`. */
  attachIpv6Egress(endpoint: EndpointRecord, netns: NamespacePath): Promise<void> {
    return this.#whenCovered({ networks: true, egress: true, ipv6Egress: true }, () => {
      this.egress.ipv6Only.set(endpoint.id, netns)
      try {
        this.#addEndpoints([endpoint])
      } catch (error) {
        this.egress.ipv6Only.delete(endpoint.id)
        throw error
      }
    })
  }

  /** Call for each `attachIpv6Egress`, also when the endpoint is gone. The interface is gone when `removals` is idle. */
  detachIpv6Egress(id: string): void {
    this.egress.ipv6Only.delete(id)
    this.#remove(this.#programmed.egressPortGone(id))
  }

  /**
   * Applies a changed record of a local endpoint by a reconcile, whose differences do not count as repairs. Until
   * `ready` settles, which must be soon, reported changes are left to that reconcile.
   */
  async applyChangedRecords(ready: Promise<unknown>): Promise<void> {
    this.#pendingChanges++
    try {
      await ready
      await this.removals.idle()
    } finally {
      this.#pendingChanges--
      this.#repairs.unreported(() => this.reconcile())
      await this.deferredReconcile
    }
  }

  /** The endpoint's interface on its network; null if it or its namespace is gone. */
  observeInterface(endpoint: EndpointRecord): ObservedInterface | null {
    const { netns, ifname } = endpoint
    return netns && this.presence.hasNamespace(endpoint) ? this.#o.kernel.observeInterface(netns, ifname) : null
  }

  /** True if the endpoint's ports and interfaces are in the kernel as desired. */
  isInSync(endpoint: EndpointRecord): boolean {
    return this.#reconciler.isInSync(endpoint)
  }
}
