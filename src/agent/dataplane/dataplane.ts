/**
 * Keeps this node's kernel in step with the cluster state. `part.ts` has the contract of the parts that write the
 * kernel, `Reconciler` calls them, and `Scheduler` runs their slow work. The rest of the agent sees that work only
 * through the fields of `DataPlane`, and each caller takes the fields that it uses.
 */
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { tryOr } from "../../base/errors.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import type { Repair } from "../events/repair.ts"
import { Attacher, type AttacherOptions, Ipv6EgressAttacher } from "./attacher.ts"
import type { Edge, LostClosures } from "./edge/edge.ts"
import { EndpointInterfaces } from "./endpoint-interfaces.ts"
import { EndpointPresence } from "./endpoint-presence.ts"
import { describe, type KernelHealth } from "./kernel-health.ts"
import { LocalNetworks } from "./local-networks.ts"
import type { PartContext } from "./part.ts"
import { createParts, type Parts, type PartsOptions } from "./parts.ts"
import { ProgrammedState } from "./programmed-state.ts"
import { PublishedPorts } from "./published-ports.ts"
import { ReconcileTimer } from "./reconcile-timer.ts"
import { Reconciler } from "./reconciler.ts"
import { Removals } from "./removals.ts"
import { Scheduler } from "./scheduler.ts"
import { Scrubber } from "./scrubber.ts"
import type { Problem } from "../../model/problem.ts"

export interface DataPlaneOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker" | "kernel" | "clock" | "log">,
    Pick<AttacherOptions, "onAttached">,
    PartsOptions {
  /** If true, the timer starts no reconcile, so that differences stay until something else finds them. */
  repairsOff: boolean
  /** Called with each repaired difference. */
  onRepair: (repair: Repair) => void
  /** Called after each full reconcile, and after a partial check that has repaired something. */
  onReconciled: () => void
}

export class DataPlane {
  readonly attacher: Attacher
  readonly ipv6Egress: Ipv6EgressAttacher
  readonly interfaces: EndpointInterfaces
  readonly networks: LocalNetworks
  readonly publishedPorts: PublishedPorts
  readonly presence: EndpointPresence
  readonly antiSpoofing: Pick<Parts["antiSpoofing"], "matches">
  /** Reconciles for the owners of endpoints, after a change of their records or namespaces. */
  readonly reconciler: Pick<
    Reconciler,
    "reconcile" | "reconcileMoved" | "applyChangedRecords" | "isDeferred" | "pendingStart" | "fullPassEnded"
  >
  /** Reconciles for `DriftWatch`, after other programs have changed the kernel. */
  readonly drift: Pick<Reconciler, "checkNamespaces" | "checkAll" | "isPaused">
  readonly removals: Pick<Removals, "start" | "isBusy" | "isLarge" | "finish">
  readonly egress: Parts["egress"]
  readonly edge: Edge & LostClosures
  readonly firewall: Pick<Parts["firewall"], "difference">
  readonly containerPorts: Pick<
    Parts["containerPorts"],
    "setSandboxes" | "setUnrouted" | "refresh" | "requireClosed" | "setReportedAddress" | "release"
  >
  readonly gatewayBridge: Pick<Parts["gatewayBridge"], "setContainers" | "refresh" | "families">
  readonly routing: Pick<Parts["routing"], "setStarting">
  readonly segments: Pick<Parts["segments"], "follow" | "failure">
  readonly unusable: Pick<Parts["unusable"], "warnings">
  readonly #deps: DataPlaneOptions & PartContext
  readonly #parts: Parts
  readonly #timer: ReconcileTimer
  readonly #reconciler: Reconciler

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
      mustWait: () => reconciler.isPaused || removals.postponesComparison(),
      scrub: () => scrubber.comparisons(),
      isScrubEnough: () => kernel.isWatched() && !this.#parts.links.mayHoldMore,
      isScrubNeeded: () => tryOr(true, () => this.#parts.ports.listeners.haveChanged()),
      reconcile: () => {
        if (!options.repairsOff) reconciler.reconcile("drift", true)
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
    const reconciler: Reconciler = new Reconciler({
      ...this.#deps,
      timer,
      parts,
      attach: (endpoints) => this.attacher.attach(endpoints),
    })
    const context = { ...this.#deps, parts, reconciler }
    const scrubber: Scrubber = new Scrubber(context)
    this.#parts = parts
    this.#timer = timer
    this.#reconciler = reconciler
    this.attacher = new Attacher(context)
    this.ipv6Egress = new Ipv6EgressAttacher(context)
    this.interfaces = new EndpointInterfaces(context)
    this.networks = new LocalNetworks(context)
    this.publishedPorts = new PublishedPorts(context)
    this.presence = context.presence
    this.reconciler = reconciler
    this.drift = reconciler
    this.removals = removals
    this.egress = parts.egress
    this.edge = parts.edge
    this.antiSpoofing = parts.antiSpoofing
    this.firewall = parts.firewall
    this.containerPorts = parts.containerPorts
    this.gatewayBridge = parts.gatewayBridge
    this.routing = parts.routing
    this.segments = parts.segments
    this.unusable = parts.unusable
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

  /**
   * Resolves when the kernel has all changes so far: links are deleted or created, tables are written, and open connections
   * follow ports, services and members. Returns null if that is so now. It never rejects; failures are in `health()`.
   */
  settled(): Promise<void> | null {
    return this.#deps.scheduler.settled()
  }

  /** False while the kernel lacks a change of the rules of a network. */
  get hasCurrentRules(): boolean {
    return this.#parts.rules.isCurrent && this.#parts.edge.isCurrent && this.#parts.containerPorts.isCurrent
  }

  /** Stops all work, and leaves the kernel forwarding. Returns a promise if writes have to end first. */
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
}
