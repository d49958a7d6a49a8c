/** Closes the connections of removed nodes, with their open streams. A server may learn of a removal from a snapshot. */
import type { Component } from "../../agent/components.ts"
import type { Catalog } from "../../model/catalog.ts"

export function disconnectRemovedNodes(
  catalog: Pick<Catalog, "nodes">,
  disconnect: (nodeId: string) => void,
): Component {
  const known = new Set(catalog.nodes.keys())
  return {
    applyBatch({ snapshot, changes }) {
      const changed = changes.flatMap(({ type, id }) => (type === "node" ? id : []))
      for (const id of snapshot ? [...known, ...changed] : changed) {
        if (catalog.nodes.has(id)) known.add(id)
        else {
          known.delete(id)
          disconnect(id)
        }
      }
    },
  }
}
