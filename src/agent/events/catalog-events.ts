/** Events for changes of the catalog. */
import type { Catalog, Change, ChangeBatch } from "../../model/catalog.ts"
import type { EventBus } from "./event-bus.ts"
import { resourceOf, pluralOf } from "../../model/resources.ts"

/** Emits nothing for a snapshot, which repeats known facts. */
export function emitCatalogEvents(batch: ChangeBatch, catalog: Catalog, events: EventBus): void {
  if (batch.snapshot) return
  for (const change of batch.changes) emitChange(change, catalog, events)
}

function emitChange({ type, id, value }: Change, catalog: Catalog, events: EventBus): void {
  if (type !== "alive") {
    const event = resourceOf(pluralOf(type)!).event?.(id, value)
    if (event) events.emit(event.type, event.message, event.fields)
    return
  }
  const node = catalog.nodes.get(id)
  // A node that has left is not a failed one.
  if (node?.state !== "member") return
  if (value) events.emit("node_alive", `node ${node.name} is alive`, { node: node.name })
  else events.emit("node_failed", `node ${node.name} does not respond`, { node: node.name })
}
