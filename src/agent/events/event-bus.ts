/**
 * Distributes this node's events to `/api/v1/events` and the log, and emits the events for changes of the cluster state
 * and for repairs.
 */
import type { Clock } from "../../base/clock.ts"
import type { EventType } from "../../base/event-types.ts"
import { EVENT_HISTORY_MAX_EVENTS } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import type { ClusterState, Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { EventView } from "../../model/event.ts"
import { pluralOf, resourceOf } from "../../model/resources.ts"
import { tenantField } from "../../model/tenants/tenant.ts"
import type { Repair } from "./repair.ts"

export class EventBus {
  readonly #listeners = new Set<(event: EventView) => void>()
  /** The latest events, oldest first. */
  #history: EventView[] = []
  /** The number of events in `#history`, by tenant. */
  readonly #counts = new Map<string | undefined, number>()

  /** `node` is this node's name. */
  constructor(
    private readonly clock: Clock,
    private readonly log: Log,
    private readonly node: string,
  ) {}

  /**
   * Emits an event. `type` is a stable code, and `message` a sentence. Only administrators see an event without
   * `tenant`.
   */
  emit(type: EventType, message: string, fields: Record<string, string> = {}, tenant?: string): void {
    const event: EventView = {
      time: new Date(this.clock.now()).toISOString(),
      node: this.node,
      type,
      message,
      ...(tenant && { tenant }),
      fields,
    }
    this.log.info(message, { event: type, ...fields, ...tenantField(tenant) })
    this.#history.push(event)
    this.#count(event, 1)
    if (this.#history.length > EVENT_HISTORY_MAX_EVENTS) this.#dropOne()
    for (const listener of this.#listeners) listener(event)
  }

  /** Removes remembered events. The log keeps its lines. */
  forget(isMeant: (event: EventView) => boolean): void {
    this.#history = this.#history.filter((event) => !isMeant(event))
    this.#counts.clear()
    for (const event of this.#history) this.#count(event, 1)
  }

  /** Drops the oldest event of the tenant that has the most, so that a busy tenant displaces only its own events. */
  #dropOne(): void {
    const most = Math.max(...this.#counts.values())
    const at = this.#history.findIndex(({ tenant }) => this.#counts.get(tenant) === most)
    this.#count(this.#history.splice(at, 1)[0]!, -1)
  }

  #count({ tenant }: EventView, change: number): void {
    const count = (this.#counts.get(tenant) ?? 0) + change
    if (count === 0) this.#counts.delete(tenant)
    else this.#counts.set(tenant, count)
  }

  /**
   * Calls `onEvent` with each event until the returned function is called. If `since` (milliseconds since the epoch) is
   * given, the remembered events from then on are delivered first, synchronously.
   */
  subscribe(onEvent: (event: EventView) => void, { since = Infinity }: { since?: number } = {}): () => void {
    for (const event of this.#history) if (Date.parse(event.time) >= since) onEvent(event)
    this.#listeners.add(onEvent)
    return () => this.#listeners.delete(onEvent)
  }
}

/** Emits the events for a batch of changes. It emits nothing for a snapshot, which repeats known facts. */
export function emitClusterStateEvents(batch: ChangeBatch, clusterState: ClusterState, events: EventBus): void {
  if (batch.snapshot) return
  for (const change of batch.changes) if (!clusterState.isOfStock(change)) emitChange(change, clusterState, events)
}

function emitChange(change: Change, clusterState: ClusterState, events: EventBus): void {
  const { type, id, value } = change
  if (type !== "alive") {
    const event = resourceOf(pluralOf(type)!).event?.(id, value, (each) => clusterState.nameOf("networks", each))
    if (event) events.emit(event.type, event.message, event.fields, clusterState.tenantOfChange(change))
    return
  }
  const node = clusterState.nodes.get(id)
  // A node that has left the cluster is not reported as failed.
  if (node?.state !== "member") return
  if (value) events.emit("node_alive", `node ${node.name} is alive`, { node: node.name })
  else events.emit("node_failed", `node ${node.name} does not respond`, { node: node.name })
}

/** The most events for the objects of one repair. One further event gives the number of remaining objects. */
const REPAIR_EVENTS_MAX = 20

/**
 * Emits an event for each repaired object, with what was expected and what was found. Beyond REPAIR_EVENTS_MAX, one
 * event has the number of further objects.
 */
export function emitRepairEvents({ findings, plan }: Repair, events: EventBus): void {
  for (const { object, expected, found } of findings.slice(0, REPAIR_EVENTS_MAX))
    events.emit("repaired", `repaired ${object}: expected ${expected}, found ${found}`, { object, expected, found })
  const count = findings.length
  if (count <= REPAIR_EVENTS_MAX) return
  const more = `${count - REPAIR_EVENTS_MAX}`
  events.emit("repaired", `repaired ${more} more kernel objects`, { more, plan: firstLines(plan) })
}

function firstLines(plan: string): string {
  return plan.trim().split("\n").slice(0, REPAIR_EVENTS_MAX).join("; ")
}
