/**
 * Keeps this node's kernel in step with the catalog. `applyBatch` turns a change into the few operations that it needs,
 * `checkNamespaces` repairs what other programs have changed in some namespaces, and `reconcile` compares everything.
 * All are synchronous: nothing else of this process runs between reading the kernel and writing to it. Only the links
 * of removed endpoints and networks are deleted in the background (`Removals`), and the firewall and large tables of rules
 * are written there. `settled` waits for all such work.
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
import type { KernelView } from "../../model/kernel/kernel-view.ts"
import { notFound } from "../../model/lookup.ts"
import type { NetworkView } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import type { PortMapping } from "../../model/port-mapping.ts"
import type { TransitState } from "../../model/services/ingress.ts"
import type { ObservedInterface } from "../../model/kernel/observed.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { desiredNetwork } from "../../overlay/desired-network.ts"
import { kernelView } from "../../overlay/kernel-view.ts"
import { planNewIpv6, withoutTakenDefaults } from "../../overlay/plan-interface.ts"
import { addRoute, isTeardown, limitRate } from "../../overlay/operations.ts"
import type { BatchSource } from "../components.ts"
import { WatchedNamespaces } from "./drift-watch.ts"
import type { FirewallNeeds } from "./host-firewall.ts"
import { keptValues } from "./kept-values.ts"
import { createParts, type Parts, type PartsOptions } from "./parts.ts"
import { planAttach } from "./plan-attach.ts"
import type { KernelHealth } from "./kernel-health.ts"

/** The VNIs of networks without a device on this node reach the firewall this long after the last of them. */
const VNI_WRITE_DELAY_MS = 500

export interface DataPlaneOptions extends PartsOptions {
  /** No reconcile runs on a timer. */
  repairsOff?: boolean
  /** Called after each full reconcile, and after a partial check that repaired something. */
  onReconciled: () => void
  /** Called when new endpoints are in the kernel. Their attach waits for it. Must not reject. */
  onAttached: () => void | Promise<void>
}

export class DataPlane {
  readonly #o: DataPlaneOptions
  readonly #parts: Parts
  readonly egress: Parts["egress"]
  readonly presence: Parts["presence"]
  readonly routing: Pick<Parts["routing"], "setStarting">
  readonly removals: Pick<Parts["removals"], "start" | "isBusy" | "isLarge" | "finish">
  readonly #watched = new WatchedNamespaces()
  /**
   * Pending while the firewall lacks the VNIs of new networks. Nothing waits for this write, and several
   * networks share it: such a network has no VXLAN device here before its first attach, which writes the rules first.
   */
  readonly #vniWrite: Timer
  /** Calls of `applyChangedRecords` that wait. */
  #pendingRecords = 0
  /** Of a limited node. Their change comes as a snapshot, whose differences are no repairs. */
  #tenants: string | undefined
  /** Set while a reconcile waits for the rules of the firewall or of a network, which do not cover yet what it has to create. */
  #deferredReconcile: Promise<void> | null = null
  /** Set while the members of some services are not computed yet. Later batches bring their changes. */
  #pendingMembers: PromiseWithResolvers<void> | null = null
  /** The work in the background, each kind null while it is idle. One that ends may start those after it. */
  readonly #backgroundWork: readonly (() => Promise<unknown> | null)[] = [
    () => this.#pendingMembers?.promise ?? null,
    () => (this.#parts.removals.isBusy ? this.#parts.removals.idle() : null),
    () => this.#deferredReconcile,
    () => this.#parts.filters.pending,
    () => this.#pendingRules,
    () => this.#parts.firewall.pendingConnections,
    () => this.#parts.services.pending,
    () => this.#parts.filters.released.pending,
    () => this.#parts.shortcuts.pending,
  ]

  constructor(options: DataPlaneOptions) {
    this.#o = options
    this.#vniWrite = new Timer(options.clock, () => this.#writeVnis())
    this.#parts = createParts(options, {
      reconcileOnTimer: () => {
        if (!options.repairsOff) this.reconcile({ isUnattended: true })
      },
      reconcileOnFailure: (change) => this.#reconcileOnFailure(change),
      remove: (operations) => this.#remove(operations),
    })
    this.egress = this.#parts.egress
    this.presence = this.#parts.presence
    this.routing = this.#parts.routing
    this.removals = this.#parts.removals
  }

  health(): KernelHealth {
    const { repairs, timer, reconciler, shortcuts, filters, services } = this.#parts
    const unfinished = [...filters.unfinished, ...services.unfinished]
    const pending = unfinished.map((step) => ({ message: `the ${step} are being compared or written` }))
    const problems = [...repairs.problems, ...pending]
    return {
      inSync: problems.length === 0,
      lastReconcile: timer.last?.at ?? null,
      reconcileCpuMs: timer.last?.cpuMs ?? null,
      repairs: repairs.count,
      problems,
      conflicts: [...reconciler.conflicts, ...this.#o.kernel.firewallConflicts()],
      shortcuts: shortcuts.obstacles(),
      hasNativeFirewall: this.#o.kernel.hasNativeFirewall(),
    }
  }

  problems(): Problem[] {
    return [...this.#parts.ingress.problems(), ...this.#parts.routing.problems()]
  }

  /** Errors: port_taken (conflict), if a program of this host listens on one of the ports. */
  requireFreePorts(mappings: readonly PortMapping[]): void {
    this.#parts.ingress.listeners.requireFree(mappings)
  }

  /** Of published ports of services. */
  get transits(): readonly TransitState[] {
    return this.#parts.ingress.transits
  }

  /** Ids of the networks that are in this kernel. */
  localNetworks(): Iterable<string> {
    return this.#parts.programmed.networksInKernel()
  }

  localNetwork(networkId: string): NetworkView["local"] {
    const programmed = this.#parts.programmed.networks.get(networkId)
    return programmed ? { netns: programmed.netns, bridge: BRIDGE_NAME, vxlan: VXLAN_NAME } : null
  }

  /** Compares the kernel with the desired state, without changes. Null where there is neither. */
  async kernelView(networkId: string): Promise<KernelView | null> {
    const { kernel, catalog } = this.#o
    await this.#parts.filters.compare(networkId)
    await this.#parts.removals.idle()
    this.removals.finish()
    const view = this.presence.viewpoint((endpoint) => endpoint.networkId === networkId)
    const observed = kernel.observeNetwork(hiddenNamespace(networkId))
    const desired = desiredNetwork(catalog, view, networkId)
    const { filters, services, shortcuts } = this.#parts
    const more = desired && observed ? [filters, services, shortcuts].flatMap((part) => part.rows(networkId)) : []
    const found = kernelView(desired, observed, catalog.endpointsOf(networkId), more)
    const kept = desired && observed ? await keptValues(this.#o, desired.ports, observed.ports) : []
    return found && kept.length > 0 ? { ...found, kept } : found
  }

  /** The changes that the host's firewall rules need, one line each. */
  firewallDifference(): string[] {
    if (this.#vniWrite.isPending) this.#writeVnis()
    return this.#parts.firewall.difference()
  }

  /**
   * Resolves when the kernel has all changes so far: links are deleted or created, the firewall is written, and open
   * connections follow ports, services and members. Null if it has them now. Never rejects; failures are in `health()`.
   */
  settled(): Promise<void> | null {
    return this.#backgroundWork.some((pending) => pending() !== null) ? this.#awaitBackgroundWork() : null
  }

  /** One pass, so that later changes cannot hold it up for ever. */
  async #awaitBackgroundWork(): Promise<void> {
    for (const pending of this.#backgroundWork) await pending()
  }

  get #pendingRules(): Promise<unknown> | null {
    return this.#parts.transits.pendingChange ?? this.#parts.firewall.pendingWrite
  }

  /** True while the last `reconcile` has created nothing yet. `onReconciled` is called when it has. */
  get isReconcileDeferred(): boolean {
    return this.#deferredReconcile !== null
  }

  /** False while the kernel lacks a change of the rules of a network. */
  get hasCurrentRules(): boolean {
    return this.#parts.filters.isCurrent
  }

  /** Runs a removal that waits for `settled`. Errors: those of `remove`; port_not_closed. */
  closingPorts(remove: () => Promise<void>): Promise<void> {
    return this.#parts.firewall.closingPorts(remove)
  }

  /** Call when a reconcile has given endpoints new interfaces, and start their command when this resolves. */
  async reattached(): Promise<void> {
    await this.settled()
    await this.#o.onAttached()
  }

  /** Hidden and workload namespaces. Returns the same set while nothing changes. */
  watchedNamespaces(): ReadonlySet<NamespacePath> {
    const hidden = [...this.#parts.programmed.networks.values()].map(({ netns }) => netns)
    hidden.push(...this.#parts.ingress.transits.map(({ network }) => network.netns))
    return this.#watched.of(hidden, this.#o.catalog.indexOfNode(this.#o.nodeId).namespaces)
  }

  close(): Promise<void> | undefined {
    const { timer, antiSpoof, shortcuts, firewall, filters, services } = this.#parts
    filters.close()
    this.removals.finish()
    this.#pendingMembers?.resolve()
    if (this.#vniWrite.isPending) this.#writeVnis()
    timer.close()
    antiSpoof.close()
    shortcuts.close()
    return services.pendingConnections?.then(() => firewall.close()) ?? firewall.close()
  }

  /**
   * Reconciles with the catalog read from disk, before any server has answered. It may be outdated, so nothing is
   * removed from the kernel.
   */
  #restoreFromCache(): void {
    this.#parts.reconciler.additiveOnly = true
    this.reconcile()
  }

  /** Call when the catalog has caught up with the cluster. From now on a reconcile removes objects too. */
  catalogSynced(): void {
    if (!this.#parts.reconciler.additiveOnly) return
    this.#parts.reconciler.additiveOnly = false
    this.reconcile()
  }

  /**
   * Compares everything ovl has in the kernel and repairs the differences. Never throws; failures are in `health()`.
   * `isUnattended`: no caller waits for the result, so unused bridges are removed in the background.
   */
  reconcile({ isUnattended = false } = {}): void {
    const { timer, repairs, changedEndpoints, reconciler } = this.#parts
    this.removals.finish()
    if (timer.last === null) repairs.attempt("egress bridge", () => this.egress.recoverIpv6Only())
    changedEndpoints.clear()
    timer.measure(() => {
      const outcome = this.#o.kernel.withCachedFacts(() => reconciler.reconcileAll(isUnattended))
      // Again until endpoints without a namespace are withdrawn, or have it back.
      if (outcome !== "complete") timer.requestReconcile()
      if (outcome === "deferred") this.#deferredReconcile ??= this.#reconcileAfterRules()
      return repairs.problems.length === 0
    })
    if (this.#deferredReconcile) return
    repairs.isStarting = false
    this.#o.onReconciled()
  }

  /** As `reconcile`, for a namespace that ovl has just created: the interfaces that it lacks are no repairs. */
  reconcileNewNamespace(): void {
    this.#parts.repairs.unreported(() => this.reconcile())
  }

  /** What it finds missing was never created, so it is no repair. */
  async #reconcileAfterRules(): Promise<void> {
    const pending = () => this.#pendingRules ?? this.#parts.filters.pendingPreparation
    while (pending()) await pending()
    this.#deferredReconcile = null
    if (!this.#parts.timer.isClosed) this.#parts.repairs.unreported(() => this.reconcile())
    await this.#deferredReconcile
  }

  /**
   * Call when others may have changed something in these namespaces or, with `rules`, in the host's firewall. Repairs
   * by difference. The cost depends on what is in these namespaces. Never throws.
   */
  checkNamespaces(namespaces: ReadonlySet<NamespacePath>, rules: boolean, egressPorts = true): void {
    const { timer, transits, reconciler } = this.#parts
    timer.noteChange()
    // Without a catalog there is no desired state to compare with.
    if (timer.last === null || this.#pendingRecords > 0 || transits.pendingChange) return
    this.removals.finish()
    if (!reconciler.checkNamespaces(namespaces, rules, egressPorts)) return
    timer.requestReconcile()
    this.#o.onReconciled()
  }

  /** Call when it is unknown which namespaces changed. */
  checkAll(): void {
    if (this.#parts.timer.last !== null) this.reconcile()
  }

  /** Call with each batch after the catalog has applied it. */
  applyBatch(batch: ChangeBatch, source: BatchSource = "cluster"): void {
    const { filters, antiSpoof, reconciler, programmed, services, repairs, transits, timer } = this.#parts
    if (batch.changes.length > 0 || source === "here") timer.noteChange()
    this.#followTracker()
    const tenantsBefore = this.#tenants
    if (batch.snapshot) this.#tenants = this.#o.catalog.nodes.get(this.#o.nodeId)?.tenants?.join()
    if (source === "disk") return this.#restoreFromCache()
    // First: the steps below may start a reconcile, which relies on the rules having followed the batch.
    const refiltered = filters.applyBatch(batch)
    if (batch.snapshot || batch.changes.some(({ type }) => type === "service"))
      antiSpoof.followChecks(this.localNetworks())
    if (batch.snapshot && !reconciler.additiveOnly) this.#followRemoteEndpoints()
    const needsReconcile = batch.snapshot || programmed.needsReconcile(batch.changes)
    if (!needsReconcile) this.#applyChanges(batch)
    this.#parts.routing.applyBatch(batch)
    const isFinding = source === "here" && batch.changes.length === 0
    this.#reconcileChanged([...refiltered, ...services.applyChanges(isFinding)])
    // Once the kernel has followed the cluster, what a batch finds different is the batch's own change.
    const isChange = needsReconcile && !repairs.isStarting && !reconciler.additiveOnly
    if (isChange || this.#tenants !== tenantsBefore) repairs.unreported(() => this.reconcile())
    else if (needsReconcile) this.reconcile()
    else transits.applyBatch(batch)
  }

  #followTracker(): void {
    if (this.#o.serviceTracker.isBehind) this.#pendingMembers ??= Promise.withResolvers()
    else {
      this.#pendingMembers?.resolve()
      this.#pendingMembers = null
    }
  }

  /** The first and the last service of a network change its bridge, ports and rules, and so do closing and opening. */
  #reconcileChanged(namespaces: readonly NamespacePath[]): void {
    if (namespaces.length === 0) return
    this.removals.finish()
    this.#parts.repairs.unreported(() => this.#parts.reconciler.checkNamespaces(new Set(namespaces), false, false))
  }

  #applyChanges(batch: ChangeBatch): void {
    const { programmed, timer, changedEndpoints, secure, antiSpoof, shortcuts, firewall } = this.#parts
    const hasNewPaths = programmed.hasNewPaths(batch.changes)
    if (hasNewPaths) this.#followRemoteEndpoints()
    const isLocalNetwork = ({ type, id }: Change) => type === "network" && programmed.networks.has(id)
    if (hasNewPaths || batch.changes.some(isLocalNetwork)) timer.requestReconcile()
    for (const { type, value } of batch.changes) {
      if (type !== "endpoint" || value?.nodeId !== this.#o.nodeId) continue
      if (!this.presence.isAttaching(value)) changedEndpoints.add(value.id)
      // A container's interface has been placed, or has a new namespace.
      secure.containEach([value])
      if (value.linkLocal) antiSpoof.updatePort(value)
    }
    this.#reconcileOnFailure(() => {
      const operations = programmed.operationsFor(batch.changes)
      shortcuts.followEndpoints(batch.changes.flatMap(({ type, id }) => (type === "endpoint" ? id : [])))
      const teardown = operations.filter(isTeardown)
      const others = operations.filter((each) => !isTeardown(each))
      if (others.length > 0) this.#o.kernel.apply(others, "best-effort")
      if (teardown.length > 0) return this.#remove(teardown)
      const onlyVnis = batch.changes.length > 0 && batch.changes.every((change) => this.#onlyAddsVni(change))
      if (onlyVnis) this.#vniWrite.set(VNI_WRITE_DELAY_MS)
      // An attach updates the rules itself.
      else if (!this.#isOnlyAttaches(batch)) firewall.update()
    })
  }

  #isOnlyAttaches({ changes }: ChangeBatch): boolean {
    const isAttach = ({ type, value }: Change) =>
      type === "endpoint" && value !== null && this.presence.isAttaching(value)
    return changes.length > 0 && changes.every(isAttach)
  }

  /** The rules for the links stay until these are gone. */
  #remove(operations: readonly Operation[]): void {
    const { antiSpoof, guard, firewall } = this.#parts
    this.removals.start(operations, () =>
      this.#reconcileOnFailure(() => {
        this.#o.kernel.apply(operations, "best-effort")
        antiSpoof.operationsApplied(operations)
        guard.check()
        firewall.update()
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
    this.#parts.firewall.update()
  }

  #onlyAddsVni({ type, id, value }: Change): boolean {
    return type === "network" && value !== null && !value.secure && !this.#parts.programmed.networks.has(id)
  }

  /** Remote endpoints that came, went or moved are changes; a reconcile would report them as repairs. */
  #followRemoteEndpoints(): void {
    this.#parts.repairs.attempt("remote endpoints", () =>
      this.#o.kernel.apply(this.#parts.programmed.rowOperations(), "best-effort"),
    )
  }

  /**
   * Adds new endpoints to the kernel, in order, with the egress port of each record and the networks
   * and egress bridge that do not exist yet. All are added or none, after the firewall has their rules. Await
   * `settled` first, or it blocks while links are being deleted.
   */
  async attach(endpoints: readonly EndpointRecord[]): Promise<void> {
    const egress = endpoints.some((endpoint) => this.egress.hasPort(endpoint))
    let announced: unknown
    await this.#whenCovered({ networks: true, egress }, () => {
      announced = this.#addEndpoints(endpoints)
    })
    await announced
    await this.#parts.services.awaitTables(endpoints)
  }

  /** Call after `attach`. Resolves when the endpoints' closed networks have all their rules. Errors: rules_refused. */
  awaitRules(endpoints: readonly EndpointRecord[]): Promise<void> {
    return this.#parts.filters.awaitTables(endpoints.map(({ networkId }) => networkId))
  }

  async #whenCovered(needs: FirewallNeeds, create: () => void): Promise<void> {
    const { firewall, timer } = this.#parts
    this.removals.finish()
    try {
      await firewall.whenCovered(needs, create)
    } catch (error) {
      firewall.update()
      timer.requestReconcile()
      await this.#pendingRules
      throw error
    }
  }

  /** Synchronous. Returns the result of `onAttached`. */
  #addEndpoints(endpoints: readonly EndpointRecord[]): void | Promise<void> {
    this.removals.finish()
    // Its network may have been removed while the rules were written.
    const gone = endpoints.find(({ id }) => !this.#o.catalog.endpoints.has(id))
    if (gone) throw notFound("endpoint", gone.name, [])
    if (endpoints.some(isHost)) this.#parts.guard.write()
    const writeServices = this.#parts.services.prepareAttach(endpoints)
    const newNetworks = new Set(endpoints.map(({ networkId }) => networkId)).difference(this.#parts.programmed.networks)
    const absent = () => this.presence.othersAbsent(endpoints)
    this.#parts.filters.beforeAttach(endpoints, () => {
      const { nodeId, catalog, kernel } = this.#o
      const { programmed, egress } = this.#parts
      const plan = planAttach({ nodeId, catalog, kernel, programmed, egress, endpoints, absent })
      this.#parts.antiSpoof.applyAttach(plan)
      plan.recordProgrammed()
    })
    writeServices()
    for (const id of newNetworks) this.#parts.shortcuts.check(id, true)
    this.#parts.shortcuts.followEndpoints(endpoints.map(({ id }) => id))
    this.#parts.secure.containNew(endpoints)
    this.#parts.routing.attached(endpoints)
    this.presence.attached(endpoints)
    return this.#o.onAttached()
  }

  /** Sets limits that the endpoint's record lacks. They last as long as its interfaces. Errors: kernel_refused. */
  limitBandwidth({ id, networkId, netns, ifname, egress }: EndpointRecord, bandwidth: Bandwidth): void {
    const pairs = [
      { ns: hiddenNamespace(networkId), port: this.#parts.programmed.networks.get(networkId)?.ports.get(id), ifname },
      { ns: HOST_NAMESPACE, port: this.#parts.programmed.egressPorts.get(id), ifname: egress?.ifname },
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
    this.#parts.firewall.expectsIpv6Egress = isExpected
    this.#parts.firewall.update()
  }

  /** Gives an attached endpoint a way out by IPv6 only, in `netns`. Needs no server. Errors: those of `attach`. */
  attachIpv6Egress(endpoint: EndpointRecord, netns: NamespacePath): Promise<void> {
    return this.#whenCovered({ networks: true, egress: true, ipv6Egress: true }, () => {
      this.egress.ipv6Only.set(endpoint.id, netns)
      try {
        void this.#addEndpoints([endpoint])
      } catch (error) {
        this.egress.ipv6Only.delete(endpoint.id)
        throw error
      }
    })
  }

  /** Call for each `attachIpv6Egress`, also when the endpoint is gone. The interface is gone after `settled`. */
  detachIpv6Egress(id: string): void {
    this.egress.ipv6Only.delete(id)
    this.#remove(this.#parts.programmed.egressPortGone(id))
  }

  /**
   * Applies a changed record of a local endpoint by a reconcile, whose differences do not count as repairs. Until
   * `ready` settles, which must be soon, reported changes are left to that reconcile.
   */
  async applyChangedRecords(ready: Promise<unknown>): Promise<void> {
    this.#pendingRecords++
    try {
      await ready
      await this.#parts.removals.idle()
    } finally {
      this.#pendingRecords--
      this.#parts.repairs.unreported(() => this.reconcile())
      await this.#deferredReconcile
    }
  }

  /** The endpoint's interface on its network; null if it or its namespace is gone. */
  observeInterface(endpoint: EndpointRecord): ObservedInterface | null {
    const { netns, ifname } = endpoint
    return netns && this.presence.hasNamespace(endpoint) ? this.#o.kernel.observeInterface(netns, ifname) : null
  }

  /** True if the endpoint's ports and interfaces are in the kernel as desired. */
  isInSync(endpoint: EndpointRecord): boolean {
    return this.#parts.reconciler.isInSync(endpoint)
  }
}
