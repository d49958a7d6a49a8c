/** Finds the streams that need a revision at once, from the nodes and networks that the revision concerns. */
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import type { LocatedBatch } from "./interest-filter.ts"

export interface Selector {
  readonly nodeId: string
  /** The networks that the stream subscribes to, or null for all networks. */
  readonly networks: readonly string[] | null
}

export class StreamIndex<Stream> {
  readonly #byNode = new Map<string, Set<Stream>>()
  /** The streams by network id. The key null holds the streams that subscribe to all networks. */
  readonly #byNetwork = new Map<string | null, Set<Stream>>()

  add(stream: Stream, { nodeId, networks }: Selector): void {
    addToGroup(this.#byNode, nodeId, stream)
    for (const id of networks ?? [null]) addToGroup(this.#byNetwork, id, stream)
  }

  remove(stream: Stream, { nodeId, networks }: Selector): void {
    deleteFromGroup(this.#byNode, nodeId, stream)
    for (const id of networks ?? [null]) deleteFromGroup(this.#byNetwork, id, stream)
  }

  ofNode(nodeId: string): Iterable<Stream> {
    return this.#byNode.get(nodeId) ?? []
  }

  concernedBy({ nodeIds, networkIds }: LocatedBatch): Set<Stream> {
    const streams = new Set<Stream>()
    for (const id of nodeIds) for (const stream of this.ofNode(id)) streams.add(stream)
    for (const id of networkIds.size > 0 ? [...networkIds, null] : [])
      for (const stream of this.#byNetwork.get(id) ?? []) streams.add(stream)
    return streams
  }
}
