/**
 * The parts of a running daemon, in one list: started in order, closed in reverse, and asked for status and metrics.
 */
import { assert } from "../base/assert.ts"
import type { Clock } from "../base/clock.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Measure } from "../base/measures.ts"
import type { Random } from "../base/random.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Kernel } from "../kernel/kernel.ts"
import type { Change, ChangeBatch, ClusterState } from "../model/cluster-state.ts"
import type { Observation } from "../model/nodes/observation.ts"
import type { ServiceTracker } from "../model/services/tracker.ts"
import type { EventBus } from "./events/event-bus.ts"
import type { Problem } from "../model/problem.ts"

/**
 * What all parts of the agent are made from. A part picks the fields that it uses, so that its tests need no others.
 */
export interface AgentContext {
  nodeId: string
  clusterId: string
  runDir: string
  dataDir: string
  clusterState: ClusterState
  /** The tracker of services, which has applied each batch before any component receives that batch. */
  serviceTracker: ServiceTracker
  cluster: Cluster
  kernel: Kernel
  events: EventBus
  clock: Clock
  random: Random
  log: Log
}

/** Source of a change: the cluster, the cache on disk, or this node itself, which may be ahead of the cluster. */
export type BatchSource = "cluster" | "disk" | "here"

/** Whether a record of one of these types has been added, changed or removed. */
export function touches(changes: readonly Change[], ...types: Change["type"][]): boolean {
  return changes.some(({ type }) => types.includes(type))
}

export function hasRemovalOf(changes: readonly Change[], removedType: Change["type"]): boolean {
  return changes.some(({ type, value }) => type === removedType && value === null)
}

export interface Component {
  /** Starts the component. The daemon is ready when all components have started; an error ends the daemon's start. */
  start?(): void | Promise<void>
  /** Called once, when the cluster state has first been received and applied. That may be long after the start. */
  clusterStateSynced?(): void
  /** Called after the cluster state has changed, and before the node acknowledges the change. */
  applyBatch?(batch: ChangeBatch, source: BatchSource): void
  /** Called after an attach and after a reconcile, which may have changed the networks in this node's kernel. */
  networksChanged?(): void
  /**
   * Erases what the component keeps of tenants that this node no longer serves, from the disk too. If it throws, the
   * node reports that and tries again.
   */
  eraseForeignRecords?(): void | Promise<void>
  /** Returns the component's current problems, for `ovl status`. */
  problems?(): Problem[]
  /** Returns what the component has observed of the node's functions. Each failing function also has a problem. */
  observations?(): Observation[]
  /** Returns the component's metrics, for `/metrics`. */
  measures?(): Measure[]
  /**
   * Stops the component and leaves the data plane in place. It is also called without `start`, when an earlier
   * component has failed to start.
   */
  close?(): void | Promise<void>
}

/**
 * The components that `ovl status` and `/metrics` look up or order by their names, grouped by the call of `add` that
 * must have them. A renamed component therefore does not compile.
 */
export interface NamedComponents {
  agent:
    | "tunnel"
    | "names"
    | "guests"
    | "clientNamespaces"
    | "workloads"
    | "secureContainers"
    | "underlay"
    | "paths"
    | "traffic"
    | "host"
    | "lossReporter"
  daemon: "storeWrites" | "directories" | "docker" | "vtep"
  host: "auditFile"
  access: "recoveries"
  server: "server"
}

export type ComponentName = NamedComponents[keyof NamedComponents]

/** The value is null or undefined for a component that this node does not have. */
type Entry = Component | null | undefined

export class Components {
  readonly #list: { name: string; component: Component; isStarted: boolean }[] = []
  /** The `applyBatch` methods of the components, cached because every attach waits for them. */
  #followers: NonNullable<Component["applyBatch"]>[] | null = null

  constructor(private readonly log: Log) {}

  /** Appends components under their names, in the order given. Skips those that this node does not have. */
  add<Name extends ComponentName = never>(components: Record<NoInfer<Name>, Entry> & Record<string, Entry>): void {
    for (const [name, component] of Object.entries(components)) {
      assert(!this.#list.some((each) => each.name === name), "duplicate component", name)
      if (component) this.#list.push({ name, component, isStarted: false })
    }
    this.#followers = null
  }

  /**
   * Starts the components that are not started yet, in order. Synchronous starts follow each other without yielding.
   */
  async start(): Promise<void> {
    for (const entry of this.#list.filter(({ isStarted }) => !isStarted)) {
      entry.isStarted = true
      const started = entry.component.start?.()
      if (started) await started
    }
  }

  clusterStateSynced(): void {
    for (const { component } of this.#list) component.clusterStateSynced?.()
  }

  applyBatch(batch: ChangeBatch, source: BatchSource): void {
    this.#followers ??= this.#list.flatMap(({ component }) => component.applyBatch?.bind(component) ?? [])
    for (const apply of this.#followers) apply(batch, source)
  }

  networksChanged(): void {
    for (const { component } of this.#list) component.networksChanged?.()
  }

  erasers(): (() => void | Promise<void>)[] {
    return this.#list.flatMap(({ component }) => component.eraseForeignRecords?.bind(component) ?? [])
  }

  /** Returns the problems of each component, by the component's name. */
  problems(): Record<string, Problem[]> {
    return Object.fromEntries(this.#list.map(({ name, component }) => [name, component.problems?.() ?? []]))
  }

  /** Returns the components that observe a function of the node. */
  observers(): Component[] {
    return this.#list.flatMap(({ component }) => (component.observations ? [component] : []))
  }

  observations(): Observation[] {
    return this.#list.flatMap(({ component }) => component.observations?.() ?? [])
  }

  /** Returns the metrics of each component, by the component's name. */
  measures(): Record<string, Measure[]> {
    return Object.fromEntries(this.#list.map(({ name, component }) => [name, component.measures?.() ?? []]))
  }

  /** Closes and removes all components, the last first. A failure is logged, and the others are still closed. */
  async close(): Promise<void> {
    for (let entry = this.#list.pop(); entry; entry = this.#list.pop()) {
      this.#followers = null
      try {
        const closed = entry.component.close?.()
        if (closed) await closed
      } catch (error) {
        this.log.warn("cleanup step failed", { why: messageOf(error), component: entry.name })
      }
    }
  }
}
