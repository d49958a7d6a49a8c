/** The parts of a running daemon, in one list: started in order, closed in reverse, and asked for status and metrics. */
import { assert } from "../base/assert.ts"
import type { Clock } from "../base/clock.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Measure } from "../base/measures.ts"
import type { Random } from "../base/random.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Kernel } from "../kernel/kernel.ts"
import type { Catalog, ChangeBatch } from "../model/catalog.ts"
import type { Problem } from "../model/node.ts"
import type { ServiceTracker } from "../model/services/tracker.ts"
import type { EventBus } from "./events/event-bus.ts"

/** What all parts of the agent are made from. A part picks the fields that it uses, so that its tests need no others. */
export interface AgentContext {
  nodeId: string
  clusterId: string
  runDir: string
  dataDir: string
  catalog: Catalog
  /** Has applied a batch before any component gets it. */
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

export interface Component {
  /** The daemon is ready when all components have started. An error ends the start. */
  start?(): void | Promise<void>
  /** Called once, when the first catalog of the cluster has been applied. That may be long after the start. */
  catalogSynced?(): void
  /** Called after the catalog has changed, and before the node acknowledges the change. */
  applyBatch?(batch: ChangeBatch, source: BatchSource): void
  /** For `ovl status`. */
  problems?(): Problem[]
  /** For `/metrics`. */
  measures?(): Measure[]
  /** Leaves the data plane in place. Also called without `start`, when an earlier component has failed to start. */
  close?(): void | Promise<void>
}

export class Components {
  readonly #list: { name: string; component: Component; isStarted: boolean }[] = []
  /** Those with `applyBatch`: every attach waits for them. */
  #followers: NonNullable<Component["applyBatch"]>[] | null = null
  readonly #log: Log

  constructor(log: Log) {
    this.#log = log
  }

  /** Appends components under their names, in the order given. Skips those that this node does not have. */
  add(components: Record<string, Component | null | undefined>): void {
    for (const [name, component] of Object.entries(components)) {
      assert(!this.#list.some((each) => each.name === name), "duplicate component", name)
      if (component) this.#list.push({ name, component, isStarted: false })
    }
    this.#followers = null
  }

  /** Starts those that are new, one after the other. Synchronous steps follow each other without yielding. */
  async start(): Promise<void> {
    for (const entry of this.#list.filter(({ isStarted }) => !isStarted)) {
      entry.isStarted = true
      const started = entry.component.start?.()
      if (started) await started
    }
  }

  catalogSynced(): void {
    for (const { component } of this.#list) component.catalogSynced?.()
  }

  applyBatch(batch: ChangeBatch, source: BatchSource): void {
    this.#followers ??= this.#list.flatMap(({ component }) => component.applyBatch?.bind(component) ?? [])
    for (const apply of this.#followers) apply(batch, source)
  }

  /** By component. */
  problems(): Record<string, Problem[]> {
    return Object.fromEntries(this.#list.map(({ name, component }) => [name, component.problems?.() ?? []]))
  }

  /** By component. */
  measures(): Record<string, Measure[]> {
    return Object.fromEntries(this.#list.map(({ name, component }) => [name, component.measures?.() ?? []]))
  }

  /** Closes and removes all, the last one first. A failure is logged and does not prevent the others. */
  async close(): Promise<void> {
    for (let entry = this.#list.pop(); entry; entry = this.#list.pop()) {
      this.#followers = null
      try {
        const closed = entry.component.close?.()
        if (closed) await closed
      } catch (error) {
        this.#log.warn("cleanup step failed", { why: messageOf(error), component: entry.name })
      }
    }
  }
}
