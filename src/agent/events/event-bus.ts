/** Events of this node, for `/api/v1/events` and the log, and those that catalog changes and repairs cause. */
import type { Clock } from "../../base/clock.ts"
import type { EventType } from "../../base/event-types.ts"
import { EVENT_HISTORY_MAX_EVENTS } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import type { Catalog, Change, ChangeBatch } from "../../model/catalog.ts"
import type { EventView } from "../../model/event.ts"
import { pluralOf, resourceOf } from "../../model/resources.ts"
import { tenantField } from "../../model/tenant.ts"
import type { Repair } from "./repair.ts"

export class EventBus {
  readonly #listeners = new Set<(event: EventView) => void>()
  /** The latest events, oldest first. */
  #history: EventView[] = []
  /** Their number, by tenant. */
  readonly #counts = new Map<string | undefined, number>()
  readonly #clock: Clock
  readonly #log: Log
  readonly #node: string

  /** `node` is this node's name. */
  constructor(clock: Clock, log: Log, node: string) {
    this.#node = node
    this.#clock = clock
    this.#log = log
  }

  /** `type` is a stable code, `message` a sentence. Without `tenant`, only administrators see it. */
  emit(type: EventType, message: string, fields: Record<string, string> = {}, tenant?: string): void {
    const event: EventView = {
      time: new Date(this.#clock.now()).toISOString(),
      node: this.#node,
      type,
      message,
      ...(tenant && { tenant }),
      fields,
    }
    this.#log.info(message, { event: type, ...fields, ...tenantField(tenant) })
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

  /** Drops the oldest event of the tenant that has the most, so that a busy one displaces only its own. */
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
   * With `since` (milliseconds since the epoch), the remembered events from then on are delivered first, synchronously.
   */
  subscribe(onEvent: (event: EventView) => void, { since = Infinity }: { since?: number } = {}): () => void {
    for (const event of this.#history) if (Date.parse(event.time) >= since) onEvent(event)
    this.#listeners.add(onEvent)
    return () => this.#listeners.delete(onEvent)
  }
}

/** Emits nothing for a snapshot, which repeats known facts. */
export function emitCatalogEvents(batch: ChangeBatch, catalog: Catalog, events: EventBus): void {
  if (batch.snapshot) return
  for (const change of batch.changes) emitChange(change, catalog, events)
}

function emitChange(change: Change, catalog: Catalog, events: EventBus): void {
  const { type, id, value } = change
  if (type !== "alive") {
    const event = resourceOf(pluralOf(type)!).event?.(id, value, (each) => catalog.nameOf("networks", each))
    if (event) events.emit(event.type, event.message, event.fields, catalog.tenantOfChange(change))
    return
  }
  const node = catalog.nodes.get(id)
  // A node that has left is not a failed one.
  if (node?.state !== "member") return
  if (value) events.emit("node_alive", `node ${node.name} is alive`, { node: node.name })
  else events.emit("node_failed", `node ${node.name} does not respond`, { node: node.name })
}

/** Events of one repair; the last one gives the number of further objects. */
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
