/**
 * Calls the hooks of the data plane's parts: for a batch, an attach, a removal, and a reconcile, which compares the
 * kernel with the cluster state and repairs the difference. Each call is synchronous, so nothing else in this process
 * runs between a read and its write.
 */
import { messageOf, tryOr } from "../../base/errors.ts"
import { type Steps, waitFor } from "../../base/steps.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE, type NamespacePath, type NetworkState } from "../../model/kernel/dataplane.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { notFound } from "../../model/lookup.ts"
import type { BatchSource } from "../components.ts"
import { endOfSlice, type Jobs } from "./jobs.ts"
import type { Attach, PartContext, Pass, PassRequest, Update } from "./part.ts"
import type { Parts } from "./parts.ts"
import { addCpuTime, type ReconcileTimer } from "./reconcile-timer.ts"
import { Restoration, type RestorationOptions } from "./restoration.ts"
import type { Cause } from "./scheduler.ts"

/**
 * A full reconcile reads the interfaces of this many workloads at once. A larger node has them read in slices
 * afterwards.
 */
export const WORKLOADS_PER_SLICE = 64
const NONE: ReadonlySet<string> = new Set()

export interface ReconcilerOptions extends PartContext, Pick<RestorationOptions, "attach"> {
  parts: Pick<Parts, "inOrder" | "links" | "egress">
  timer: ReconcileTimer
  /** Called after each full reconcile, and after a partial reconcile that has repaired something. */
  onReconciled: () => void
}

export class Reconciler {
  readonly #startPasses: Jobs
  readonly #restoration: Restoration
  readonly #deferredPass: Jobs
  readonly #inspection: Jobs
  /** A deferred full reconcile waits for this promise. It is null while none is deferred. */
  #blocker: Promise<unknown> | null = null
  /** A large node has these full reconciles of its start still to run: the first one, and the first with removals. */
  readonly #due = { firstPass: false, removals: false }
  /** The namespaces that a full reconcile has left for later slices, each with the cause of that reconcile. */
  readonly #uninspected = new Map<NamespacePath, Cause>()
  /** The tenants to which this node is limited. A change of them comes as a snapshot, whose differences are no drift. */
  #tenants: string | undefined

  constructor(private readonly deps: ReconcilerOptions) {
    const { scheduler } = deps
    // Each of these jobs may start the following ones, so `settled` has to await them in this order.
    this.#startPasses = scheduler.jobs({ part: "start", stage: "passes", work: () => this.#runStartPasses() })
    this.#restoration = new Restoration({ ...deps, reconcile: () => this.reconcile("change") })
    this.#deferredPass = scheduler.jobs({ part: "reconcile", stage: "passes", work: () => this.#reconcileWhenReady() })
    this.#inspection = scheduler.jobs({ part: "workloads", stage: "passes", work: () => this.#inspectWorkloads() })
  }

  /**
   * True while the last full reconcile waits for its turn or for rules, and has created nothing yet. `onReconciled` is
   * called when it has ended.
   */
  get isDeferred(): boolean {
    return this.#blocker !== null || this.#due.firstPass
  }

  /** True for a moment after a reconcile over many ports. A timer should start no further comparison meanwhile. */
  get isPaused(): boolean {
    return this.deps.scheduler.isPaused
  }

  /** Resolves when the reconciles that a large node's start has left for later turns have run. It is null if they have. */
  get pendingStart(): Promise<unknown> | null {
    return this.#startPasses.pending()
  }

  /** Resolves when the last full reconcile has ended, with all that it has left for later. */
  async fullPassEnded(): Promise<void> {
    await this.pendingStart
    await this.#restoration.pending
    await this.#deferredPass.pending()
    await this.#inspection.pending()
  }

  applyBatch(batch: ChangeBatch, source: BatchSource): void {
    const { clusterState, nodeId, scheduler, timer, programmed, parts } = this.deps
    const { snapshot, changes } = batch
    if (changes.length > 0 || source === "here") timer.noteChange()
    const tenantsBefore = this.#tenants
    if (snapshot) this.#tenants = clusterState.nodes.get(nodeId)?.tenants?.join()
    if (source === "disk") {
      scheduler.mayRemove = false
      if (!this.#isLarge) return this.reconcile("drift")
      this.#due.firstPass = true
      this.#startPasses.request()
      return this.#startPasses.markRepair()
    }
    // Before the first reconcile, the parts do not know what the kernel has, and cannot write a change by itself.
    const hasFullPass = snapshot || this.#due.firstPass || programmed.needsReconcile(changes)
    const isFinding = source === "here" && changes.length === 0
    const localEndpoints = changes.flatMap(({ type, value }) =>
      type === "endpoint" && value?.nodeId === nodeId ? value : [],
    )
    const update: Update = { ...batch, localEndpoints, isFinding, hasFullPass, outdated: new Set(), hasRemoval: false }
    for (const part of parts.inOrder) if (!this.#succeeds(() => part.applyBatch?.(update))) update.hasFullPass = true
    if (update.outdated.size > 0) this.#partialPass("change", update.outdated)
    // Once the kernel has been in step with the cluster, the differences that a batch's full reconcile finds come from
    // that batch, and are no drift.
    const isChange = hasFullPass && !scheduler.isStarting && scheduler.mayRemove
    if (update.hasFullPass) this.reconcile(isChange || this.#tenants !== tenantsBefore ? "change" : "drift")
  }

  /**
   * Lets reconciles remove kernel objects again, which they may not while the cluster state is the copy from the disk.
   */
  clusterStateSynced(): void {
    const { scheduler } = this.deps
    if (scheduler.mayRemove) return
    if (!this.#isLarge) return this.#allowRemovals()
    this.#due.removals = true
    this.#startPasses.request()
  }

  #allowRemovals(): void {
    this.#due.removals = false
    this.deps.scheduler.mayRemove = true
    this.reconcile("drift")
  }

  get #isLarge(): boolean {
    return this.deps.clusterState.endpointsOfNode(this.deps.nodeId).length > WORKLOADS_PER_SLICE
  }

  /** Runs the due steps of a large node's start, each in a slice. Any full reconcile in between replaces the first one. */
  *#runStartPasses(): Steps<void> {
    const { kernel, timer } = this.deps
    const slices = [
      { kind: "firstPass", run: () => kernel.withCachedFacts(() => this.#prepareFirstPass()) },
      { kind: "firstPass", run: () => this.reconcile("drift") },
      { kind: "removals", run: () => this.#allowRemovals() },
    ] as const
    for (const { kind, run } of slices) {
      if (this.#due[kind]) yield* endOfSlice()
      if (this.#due[kind] && !timer.isClosed) run()
    }
  }

  /** Runs the parts' `prepare` hooks ahead of the first reconcile, which repeats them and then finds little to write. */
  #prepareFirstPass(): void {
    const { scheduler, presence, parts } = this.deps
    scheduler.attempt({ part: "egress bridge" }, () => parts.egress.recoverIpv6Only())
    const request: PassRequest = { kind: "full", namespaces: NONE, endpoints: [], withHost: true }
    this.#beginPass(request)
    const view = presence.viewpoint(() => true)
    const pass: Pass = { ...request, ...parts.links.beginFullPass(view, false), inspected: NONE, mayDefer: false }
    for (const part of parts.inOrder) void part.prepare?.(pass)
  }

  /** Puts new endpoints into the kernel. The firewall must cover them already. Throws the first refusal of a write. */
  attach(endpoints: readonly EndpointRecord[]): void {
    const { clusterState, removals, programmed, presence, parts } = this.deps
    removals.finish()
    // An endpoint's network may have been removed while the firewall was written.
    const gone = endpoints.find(({ id }) => !clusterState.endpoints.has(id))
    if (gone) throw notFound("endpoint", gone.name, [])
    const newNetworks = new Set(endpoints.map(({ networkId }) => networkId)).difference(programmed.networks)
    const attach: Attach = { endpoints, newNetworks, undo: [] }
    try {
      for (const part of parts.inOrder) part.attach?.(attach)
    } catch (error) {
      // The next full reconcile removes what cannot be undone now.
      for (const undo of attach.undo) tryOr(undefined, undo)
      throw error
    }
    presence.attached(endpoints)
  }

  /** Deletes links in the background. The rules for the links stay until the links are gone. */
  remove(operations: readonly Operation[]): void {
    const { kernel, removals, parts } = this.deps
    const complete = () => {
      kernel.apply(operations, "best-effort")
      for (const part of parts.inOrder) part.afterRemoval?.(operations)
    }
    removals.start(operations, () => {
      if (!this.#succeeds(complete)) this.reconcile("drift")
    })
  }

  /**
   * Compares everything that ovl has in the kernel, and repairs the differences. It never throws; failures are in
   * `DataPlane.health`. `isUnattended` means that no caller waits for the result, so unused bridges go in the background.
   */
  reconcile(cause: Cause = "drift", isUnattended = false): void {
    const { kernel, scheduler, timer, removals, parts, onReconciled } = this.deps
    removals.finish()
    this.#due.firstPass = false
    if (timer.last === null) scheduler.attempt({ part: "egress bridge" }, () => parts.egress.recoverIpv6Only())
    timer.measure(() => {
      scheduler.withCause(cause, () => kernel.withCachedFacts(() => this.#fullPass(cause, isUnattended)))
      return !scheduler.hasFaults
    })
    if (this.isDeferred) return
    scheduler.isStarting = false
    onReconciled()
  }

  /**
   * Runs a full reconcile for endpoints that have another namespace now. `isNew` means that ovl has just created one,
   * whose missing interfaces do not count as repairs. Many workloads get their interfaces in slices, so await
   * `DataPlane.settled`.
   */
  reconcileMoved(endpoints: readonly EndpointRecord[], isNew: boolean): void {
    const { scheduler, programmed } = this.deps
    for (const { id } of endpoints) programmed.changedEndpoints.add(id)
    if (isNew && !scheduler.isStarting && !scheduler.hasFaults && !this.isDeferred) this.#restoration.add(endpoints)
    this.reconcile(isNew ? "change" : "drift")
  }

  /**
   * Writes the changed records of local endpoints by a reconcile whose differences do not count as repairs. Until `ready`
   * settles, which must be soon, the changes that the kernel reports are left to that reconcile.
   */
  async applyChangedRecords(ready: Promise<unknown>): Promise<void> {
    const { scheduler, removals } = this.deps
    scheduler.expectedChanges++
    try {
      await ready
      await removals.idle()
    } finally {
      scheduler.expectedChanges--
      this.reconcile("change")
      await this.fullPassEnded()
    }
  }

  /** Reconciles because any namespace may have changed. It does nothing before the cluster state is known. */
  checkAll(): void {
    if (this.deps.timer.last !== null) this.reconcile()
  }

  /** Runs a partial reconcile over namespaces that other programs may have changed, and never throws. */
  checkNamespaces(namespaces: ReadonlySet<NamespacePath>, withHost: boolean, egressPorts = true): void {
    const { scheduler, timer, onReconciled } = this.deps
    timer.noteChange()
    // Before the first full reconcile there is no cluster state to compare with.
    if (timer.last === null || scheduler.expectedChanges > 0) return
    if (!this.#partialPass("drift", namespaces, { withHost, egressPorts })) return
    timer.requestReconcile()
    onReconciled()
  }

  /**
   * Runs a partial reconcile over the host's namespace for a change that has waited. It does nothing after the close.
   */
  reconcileHost(): void {
    if (!this.deps.timer.isClosed) this.#partialPass("change", new Set([HOST_NAMESPACE]), { egressPorts: true })
  }

  /**
   * Repairs the tables of one network, or with null those of the host. Returns false if the data plane has any fault.
   */
  scrub(network: NetworkState | null): boolean {
    const { kernel, scheduler } = this.deps
    const request: PassRequest = { kind: "scrub", namespaces: NONE, endpoints: [], withHost: network === null }
    const networks = new Map(network ? [[network.networkId, network]] : [])
    kernel.withCachedFacts(() => {
      this.#beginPass(request)
      this.#completePass({ ...request, networks, inspected: NONE, mayDefer: false })
    })
    return !scheduler.hasFaults
  }

  #fullPass(cause: Cause, isUnattended: boolean): void {
    const { clusterState, nodeId, scheduler, timer, programmed, presence, parts } = this.deps
    const mayDefer = isUnattended && !parts.links.mayHoldMore
    const all = clusterState.endpointsOfNode(nodeId)
    const mayWait = new Set(all.length > WORKLOADS_PER_SLICE ? all.filter(({ netns }) => netns !== HOST_NAMESPACE) : [])
    const endpoints = all.filter((endpoint) => !mayWait.has(endpoint) || !programmed.isUnchanged(endpoint))
    const request: PassRequest = { kind: "full", namespaces: NONE, endpoints, withHost: true }
    const hadFaults = scheduler.hasFaults
    const hasEgressBridge = programmed.egressAddress !== null && !hadFaults
    scheduler.faults.expire()
    this.#beginPass(request)
    const view = presence.viewpoint(() => true)
    // The first reconcile knows no endpoint. It reads inside a workload only if the port is missing or outdated.
    const inspected = new Set(endpoints.flatMap((each) => (timer.last === null && mayWait.has(each) ? [] : each.id)))
    const later = all.filter(({ id }) => !inspected.has(id) && !view.absent.has(id))
    const { existing, ...bridges } = parts.links.beginFullPass(view, mayDefer)
    const pass: Pass = { ...request, ...bridges, inspected, mayDefer }
    const blockers = parts.inOrder.flatMap((part) => part.prepare?.(pass) ?? [])
    // Endpoints that are left out need another reconcile, until they are withdrawn or have their namespace back.
    if (blockers.length > 0 || view.absent.size > 0) timer.requestReconcile()
    if (blockers.length > 0) {
      this.#blocker = Promise.all(blockers)
      return this.#deferredPass.request()
    }
    programmed.forgetNetworks(existing)
    // The egress bridge of a large node gets a turn of its own, unless it comes or goes or a changed endpoint needs it.
    const usesEgress = (endpoint: EndpointRecord) =>
      parts.egress.hasPort(endpoint) || programmed.egressPorts.has(endpoint.id)
    const isNeededNow = endpoints.some((each) => usesEgress(each) && !view.absent.has(each.id))
    // The first reconcile from the disk may defer an egress bridge that it has not read yet: nothing may be removed
    // then, so the firewall keeps the bridge's rules.
    const isFromDisk = timer.last === null && !scheduler.mayRemove
    const defersEgress = later.length > 0 && Boolean(pass.egress) && (isFromDisk || (hasEgressBridge && !isNeededNow))
    this.#completePass(defersEgress ? { ...pass, egress: undefined } : pass)
    for (const netns of [...(defersEgress ? [HOST_NAMESPACE] : []), ...later.flatMap(({ netns }) => netns ?? [])])
      if (this.#uninspected.get(netns) !== "change") this.#uninspected.set(netns, cause)
    if (later.length === 0) return
    if (isUnattended) this.#inspection.requestUnawaited()
    else this.#inspection.request()
    // An expired fault may be one of a workload, which only a later slice finds again.
    if (hadFaults) this.#inspection.markRepair()
  }

  /** Returns true if the reconcile has repaired something, or if one of its workloads has lost its namespace. */
  #partialPass(cause: Cause, namespaces: ReadonlySet<NamespacePath>, { withHost = false, egressPorts = false } = {}) {
    const { clusterState, nodeId, kernel, scheduler, removals, programmed, parts } = this.deps
    removals.finish()
    const { repairs } = scheduler
    const { byNamespace } = clusterState.indexOfNode(nodeId)
    // A deferred full reconcile waits for the rules of the bridges that it has to create, so no other reconcile may
    // create them.
    const hasBridge = ({ networkId }: EndpointRecord) => !this.isDeferred || programmed.networks.has(networkId)
    const endpoints = [...namespaces].flatMap((path) => [...byNamespace.get(path)]).filter(hasBridge)
    const request: PassRequest = { kind: "partial", namespaces, endpoints, withHost }
    const run = () => {
      const mayDefer = !parts.links.mayHoldMore
      this.#beginPass(request)
      const { hasLostNamespace, ...links } = parts.links.beginPartialPass(request, egressPorts)
      if (this.isDeferred && programmed.egressAddress === null) links.egress = undefined
      this.#completePass({ ...request, ...links, inspected: new Set(endpoints.map(({ id }) => id)), mayDefer })
      return hasLostNamespace || scheduler.repairs !== repairs
    }
    return scheduler.withCause(cause, () => kernel.withCachedFacts(run))
  }

  #beginPass(request: PassRequest): void {
    for (const part of this.deps.parts.inOrder) part.beginPass?.(request)
  }

  /** One network is completed before the next begins, so that its ports are without anti-spoofing only for a moment. */
  #completePass(pass: Pass): void {
    const { inOrder } = this.deps.parts
    for (const [id, desired] of pass.networks) for (const part of inOrder) part.reconcileNetwork?.(id, desired, pass)
    for (const part of inOrder) part.endPass?.(pass)
    const ports = [...pass.networks.values(), pass.egress].reduce((sum, bridge) => sum + (bridge?.ports.size ?? 0), 0)
    if (ports > WORKLOADS_PER_SLICE) this.deps.scheduler.pauseAfterLargePass()
  }

  /**
   * Runs the deferred full reconcile once nothing blocks it. What that reconcile finds missing was never created, so it
   * counts as a change and not as drift.
   */
  *#reconcileWhenReady(): Steps<void> {
    for (let blocker = this.#blocker; blocker !== null; blocker = this.#blocker) {
      yield* waitFor(blocker)
      if (blocker !== this.#blocker) continue
      this.#blocker = null
      if (!this.deps.timer.isClosed) this.reconcile("change")
    }
  }

  /** Compares the namespaces that full reconciles have left for later, by one partial reconcile for each slice. */
  *#inspectWorkloads(): Steps<void> {
    const { scheduler, timer, removals, onReconciled } = this.deps
    for (const cause of ["change", "drift"] as const) {
      const due = [...this.#uninspected].flatMap(([netns, passCause]) => (passCause === cause ? netns : []))
      // The egress bridge comes first, because endpoints that are gone keep their ports until then.
      due.sort((a, b) => Number(b === HOST_NAMESPACE) - Number(a === HOST_NAMESPACE))
      // A later full reconcile with another cause has asked for a run of its own.
      const take = (netns: NamespacePath) => this.#uninspected.get(netns) === cause && this.#uninspected.delete(netns)
      while (due.length > 0) {
        yield* endOfSlice()
        if (removals.isBusy) yield* waitFor(removals.idle())
        if (timer.isClosed || timer.last === null) return
        const count = due[0] === HOST_NAMESPACE ? 1 : WORKLOADS_PER_SLICE
        const slice = new Set(due.splice(0, count).filter(take))
        const sliceCause = scheduler.expectedChanges > 0 ? "change" : cause
        // A pending change has its own reconcile for the host's namespace, which has to wait for the firewall first.
        if (scheduler.expectedChanges > 0) slice.delete(HOST_NAMESPACE)
        if (!addCpuTime(timer.last, () => this.#partialPass(sliceCause, slice, { egressPorts: true }))) continue
        timer.requestReconcile()
        onReconciled()
      }
    }
  }

  /** Returns false, and logs the error, if a write without a comparison has failed. */
  #succeeds(write: () => void): boolean {
    try {
      write()
      return true
    } catch (error) {
      const { log, clusterState } = this.deps
      log.error("cannot apply a change to the kernel", { revision: clusterState.revision, why: messageOf(error) })
      return false
    }
  }
}
