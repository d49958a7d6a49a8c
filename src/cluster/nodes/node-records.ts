/**
 * Caches the node records of a store, decoded once and kept current by a watch. Every call from a node needs that
 * node's record, and every join and every change of a node needs all records.
 */
import { memberNodes } from "../../model/nodes/members.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { Entry, Store } from "../../store/store.ts"
import { idOf } from "../../model/store/keys.ts"
import { allRecords, decode } from "../records.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { Draft, type Index, type Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"

/**
 * Returns the node records by id, exactly as a read of the store would return them now. Callers share the records and
 * must not modify them.
 */
export function nodeRecords(store: Records): ReadonlyMap<string, NodeRecord> {
  return cacheOf(store).nodes
}

/**
 * Returns the tenants of a limited node, or undefined for a node that is not limited. A node without a record gets no
 * tenant, because it may have been a limited node a moment ago.
 */
export function tenantsOfNode(store: Store, nodeId: string): readonly string[] | undefined {
  const node = nodeRecords(store).get(nodeId)
  return node ? node.tenants : []
}

/** Returns the records of the servers that have not left the cluster, sorted by id. */
export function serverRecords(store: Records): NodeRecord[] {
  return [...cacheOf(store).servers.values()].sort((a, b) => (a.id < b.id ? -1 : 1))
}

export function nodesInCluster(store: Records): NodeRecord[] {
  return memberNodes(nodeRecords(store))
}

function cacheOf(store: Records): NodeCache {
  // An uncommitted transaction (`Draft`) uses the store's cache of node records, because it changes at most the
  // servers' `clusterVersion`.
  return indexOf(store instanceof Draft ? store.base : store, NodeCache)
}

class NodeCache implements Index {
  static readonly prefix = recordsPrefix("nodes")
  readonly nodes = new Map<string, NodeRecord>()
  readonly servers = new Map<string, NodeRecord>()

  constructor(store: Records) {
    for (const node of allRecords(store, "nodes")) this.#set(node.id, node)
  }

  update(key: string, entry: Entry | null): void {
    this.#set(idOf(key, NodeCache.prefix), entry && decode<NodeRecord>(entry))
  }

  #set(id: string, node: NodeRecord | null): void {
    if (node) this.nodes.set(id, node)
    else this.nodes.delete(id)
    if (node?.role === "server" && node.state === "member") this.servers.set(id, node)
    else this.servers.delete(id)
  }
}
