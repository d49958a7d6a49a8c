/**
 * The nodes and instances of a server's catalog: the cluster's nodes, what is registered, and ovl's own services. The
 * reader is built at the first read, and then follows the store in the same turn of the event loop.
 */
import { sortedBy } from "../../../base/sort.ts"
import type { LocalNode } from "../../../agent/node-api.ts"
import type { ClusterStateSubscription } from "../../../cluster/cluster.ts"
import type { ClusterState, ChangeBatch } from "../../../model/cluster-state.ts"
import { aliveKey } from "../../../model/store/keys.ts"
import { entryId, nodeChecksFolder } from "../../../model/registry/keys.ts"
import { recordKey } from "../../../model/resources.ts"
import type { Store } from "../../../store/store.ts"
import { AnswerCache } from "./answer-cache.ts"
import {
  type Check,
  checksJson,
  indexesOf,
  type ListedNode,
  memberNodeJson,
  type NodeJson,
  serfCheck,
} from "./formats.ts"
import { OwnServices } from "./own-services.ts"
import { RegistryReplica } from "./registry-replica.ts"

export interface NodeState extends ListedNode {
  /** The last revision that changed the node's checks. */
  checksIndex: number
}

const readers = new WeakMap<Store, CatalogReader>()

export class CatalogReader {
  readonly store: Store
  readonly clusterState: ClusterState
  readonly registry: RegistryReplica
  readonly own: OwnServices
  readonly answers = new AnswerCache()
  readonly #subscription: ClusterStateSubscription
  /** The nodes by id, each cached until it changes. */
  readonly #nodes = new Map<string, NodeState>()

  /** Returns this server's reader. Use it at once, because a restore replaces it. It throws the store's errors. */
  static async of(node: LocalNode, store: Store): Promise<CatalogReader> {
    for (;;) {
      const reader = readers.getOrInsertComputed(store, () => new CatalogReader(node, store))
      await reader.registry.loaded.finally(() => reader.#dropIfEnded())
      if (!reader.registry.isEnded) return reader
    }
  }

  private constructor({ cluster, server }: LocalNode, store: Store) {
    this.store = store
    this.clusterState = server!.storedClusterState()
    this.registry = new RegistryReplica(store, (id) => this.#nodes.delete(id))
    this.own = new OwnServices(store, this.clusterState)
    // The end of the stream of cluster state changes needs no handler: only the store's end causes it, and that ends
    // the registry replica too.
    this.#subscription = cluster.follow(
      0,
      (batch) => this.#applyBatch(batch),
      () => {},
    )
  }

  /** Returns a node by id, or undefined for a node that has left, whose entries are about to be removed. */
  node(id: string): NodeState | undefined {
    const node = this.#nodes.get(id) ?? this.#member(id) ?? this.#external(id)
    if (node) this.#nodes.set(id, node)
    return node
  }

  /** Returns all nodes, sorted by name. */
  nodes(): NodeState[] {
    const ids = [...this.clusterState.nodes.keys(), ...this.registry.externals.keys()]
    return sortedBy(
      ids.flatMap((id) => this.node(id) ?? []),
      ({ json }) => json.Node,
    )
  }

  #member(id: string): NodeState | undefined {
    const record = this.clusterState.nodes.get(id)
    if (record?.state !== "member") return undefined
    const json = memberNodeJson(record, indexesOf(this.store.get(recordKey("nodes", id))))
    const alive = this.store.get(aliveKey(id))
    const ModifyIndex = alive?.modRevision ?? Math.max(json.CreateIndex, this.store.lastChange(aliveKey(id)))
    return this.#withChecks(id, json, [serfCheck(alive !== undefined, { CreateIndex: json.CreateIndex, ModifyIndex })])
  }

  #external(id: string): NodeState | undefined {
    const json = this.registry.externals.get(id)
    return json && this.#withChecks(id, json, [])
  }

  #withChecks(id: string, json: NodeJson, derived: Check[]): NodeState {
    const checks = checksJson(json, [...derived, ...this.registry.checksOf(entryId(id, ""))])
    const checksIndex = Math.max(this.store.lastChange(nodeChecksFolder(id)), derived[0]?.ModifyIndex ?? 0)
    return { id, json, checks, checksIndex }
  }

  #applyBatch(batch: ChangeBatch): void {
    this.own.applyBatch(batch)
    for (const { type, id } of batch.changes) if (type === "node" || type === "alive") this.#nodes.delete(id)
  }

  #dropIfEnded(): void {
    if (!this.registry.isEnded || readers.get(this.store) !== this) return
    readers.delete(this.store)
    this.#subscription.close()
  }
}
