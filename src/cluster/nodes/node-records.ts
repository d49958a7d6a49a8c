/**
 * The node records of a store, decoded once and kept current by a watch. Every call of a node needs its record, and every
 * join and change of a node needs all of them.
 */
import { type Feature, nodesWithout, requireFeature } from "../../model/features.ts"
import type { NodeRecord } from "../../model/node.ts"
import type { Entry, Store } from "../../store/store.ts"
import { idOf } from "../../model/keys.ts"
import { allRecords, decode } from "../records.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { Draft, type Index, type Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"

/** By id, exactly as a read of the store would return them now. Callers share the records and must not modify them. */
export function nodeRecords(store: Records): ReadonlyMap<string, NodeRecord> {
  return cacheOf(store).nodes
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

/** Whether every member knows the feature. Only the first call after a change of a node reads them. */
export function membersKnow(store: Records, feature: Feature): boolean {
  const { nodes, isKnown } = cacheOf(store)
  return isKnown.getOrInsertComputed(feature, () => nodesWithout(nodes.values(), feature).length === 0)
}

/** As `requireFeature`, for a decision that a file repeats for each of its objects. */
export function requireOfMembers(store: Records, feature: Feature, what: string): void {
  if (!membersKnow(store, feature)) requireFeature({ nodes: nodeRecords(store) }, feature, what)
}

function cacheOf(store: Records): NodeCache {
  // No draft changes a node.
  return indexOf(store instanceof Draft ? store.base : store, NodeCache)
}

class NodeCache implements Index {
  static readonly prefix = recordsPrefix("nodes")
  readonly nodes = new Map<string, NodeRecord>()
  readonly servers = new Map<string, NodeRecord>()
  readonly isKnown = new Map<Feature, boolean>()

  constructor(store: Records) {
    for (const node of allRecords(store, "nodes")) this.#set(node.id, node)
  }

  update(key: string, entry: Entry | null): void {
    this.#set(idOf(key, NodeCache.prefix), entry && decode<NodeRecord>(entry))
    this.isKnown.clear()
  }

  #set(id: string, node: NodeRecord | null): void {
    if (node) this.nodes.set(id, node)
    else this.nodes.delete(id)
    if (node?.role === "server" && node.state === "member") this.servers.set(id, node)
    else this.servers.delete(id)
  }
}
