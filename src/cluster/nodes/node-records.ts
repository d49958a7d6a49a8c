/**
 * The node records of a store, decoded once and kept current by a watch. Every call of a node needs its record, and every
 * join and change of a node needs all of them.
 */
import type { NodeRecord } from "../../model/node.ts"
import type { Store, Watch, WatchBatch } from "../../store/store.ts"
import { idOf } from "../../model/keys.ts"
import { allRecords, decode } from "../records.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { Draft, type Records } from "../draft.ts"

const caches = new WeakMap<Store, NodeCache>()

/** By id, exactly as a read of the store would return them now. Callers share the records and must not modify them. */
export function nodeRecords(store: Records): ReadonlyMap<string, NodeRecord> {
  // No draft changes a node.
  return cacheOf(store instanceof Draft ? store.base : store).nodes
}

/** Undefined for an administrator. A node without a record has no tenant: it may have been limited a moment ago. */
export function tenantsOfNode(store: Store, nodeId: string): readonly string[] | undefined {
  const node = nodeRecords(store).get(nodeId)
  return node ? node.tenants : []
}

/** The servers that are members, in the order of their ids. */
export function serverRecords(store: Store): NodeRecord[] {
  return [...cacheOf(store).servers.values()].sort((a, b) => (a.id < b.id ? -1 : 1))
}

function cacheOf(store: Store): NodeCache {
  const known = caches.get(store)
  if (known?.isCurrent()) return known
  known?.close()
  const cache = new NodeCache(store)
  caches.set(store, cache)
  return cache
}

class NodeCache {
  readonly nodes = new Map<string, NodeRecord>()
  readonly servers = new Map<string, NodeRecord>()
  readonly #store: Store
  readonly #watch: Watch
  #revision: number

  constructor(store: Store) {
    this.#store = store
    this.#revision = store.revision
    for (const node of allRecords(store, "nodes")) this.#set(node.id, node)
    this.#watch = store.watch(
      recordsPrefix("nodes"),
      this.#revision,
      (batch) => this.#apply(batch),
      () => caches.delete(store),
    )
  }

  /** False for a caller that is notified of a change before this watch is. */
  isCurrent(): boolean {
    const { revision } = this.#store
    if (this.#revision !== revision && this.#revision < this.#store.lastChange(recordsPrefix("nodes"))) return false
    this.#revision = revision
    return true
  }

  close(): void {
    this.#watch.close()
  }

  #apply({ revision, events }: WatchBatch): void {
    for (const { key, entry } of events)
      this.#set(idOf(key, recordsPrefix("nodes")), entry && decode<NodeRecord>(entry))
    this.#revision = revision
  }

  #set(id: string, node: NodeRecord | null): void {
    if (node) this.nodes.set(id, node)
    else this.nodes.delete(id)
    if (node?.role === "server" && node.state === "member") this.servers.set(id, node)
    else this.servers.delete(id)
  }
}
