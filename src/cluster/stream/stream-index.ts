/** Finds the streams that need a revision at once, by its nodes and networks. */
import type { LocatedBatch } from "./interest-filter.ts"

export interface Selector {
  readonly nodeId: string
  /** Null: all. */
  readonly networks: readonly string[] | null
}

export class StreamIndex<Stream> {
  readonly #ofNode = new Map<string, Set<Stream>>()
  /** Null: the streams with all networks. */
  readonly #ofNetwork = new Map<string | null, Set<Stream>>()

  add(stream: Stream, { nodeId, networks }: Selector): void {
    addTo(this.#ofNode, nodeId, stream)
    for (const id of networks ?? [null]) addTo(this.#ofNetwork, id, stream)
  }

  remove(stream: Stream, { nodeId, networks }: Selector): void {
    removeFrom(this.#ofNode, nodeId, stream)
    for (const id of networks ?? [null]) removeFrom(this.#ofNetwork, id, stream)
  }

  ofNode(nodeId: string): Iterable<Stream> {
    return this.#ofNode.get(nodeId) ?? []
  }

  concernedBy({ nodeIds, networkIds }: LocatedBatch): Set<Stream> {
    const streams = new Set<Stream>()
    for (const id of nodeIds) for (const stream of this.ofNode(id)) streams.add(stream)
    for (const id of networkIds.size > 0 ? [...networkIds, null] : [])
      for (const stream of this.#ofNetwork.get(id) ?? []) streams.add(stream)
    return streams
  }
}

function addTo<Key, Value>(index: Map<Key, Set<Value>>, key: Key, value: Value): void {
  index.set(key, (index.get(key) ?? new Set()).add(value))
}

function removeFrom<Key, Value>(index: Map<Key, Set<Value>>, key: Key, value: Value): void {
  const values = index.get(key)
  if (values?.delete(value) && values.size === 0) index.delete(key)
}
