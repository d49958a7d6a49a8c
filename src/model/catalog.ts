/**
 * The catalog: the networks, endpoints and nodes of the cluster at one revision. Each node keeps a copy and updates it
 * with the store's changes in order. The desired state of the kernel is a function of it.
 */
import { unreachable } from "../base/assert.ts"
import type { EndpointRecord } from "./endpoint.ts"
import { EndpointIndex, NodeIndex } from "./endpoint-index.ts"
import { findByIdPrefix } from "./lookup.ts"
import { DEFAULT_TENANT, foldName } from "./names.ts"
import type { NetworkRecord } from "./network.ts"
import type { NodeRecord } from "./node.ts"

/** The change of one record. `value` null: the record was removed. */
export type Change =
  | { type: "network"; id: string; value: NetworkRecord | null }
  | { type: "endpoint"; id: string; value: EndpointRecord | null }
  | { type: "node"; id: string; value: NodeRecord | null }
  /** A node's lease: alive while it holds one. */
  | { type: "alive"; id: string; value: true | null }

/** The changes of one revision, or with `snapshot` the whole catalog, which replaces the present one. */
export interface ChangeBatch {
  revision: number
  snapshot: boolean
  changes: Change[]
  /** Only in the first batch of a stream. */
  opening?: StreamStart
}

export interface StreamStart {
  /** The cluster's revision when the stream started. A subscriber that has reached it is up to date. */
  head: number
  /**
   * The networks whose endpoints the stream carries, beside the subscriber's own endpoints; null: all. In a batch that
   * is not a snapshot, the changes are the endpoints of the networks that are new to the subscriber.
   */
  networks: string[] | null
}

export class Catalog {
  revision = 0
  readonly networks = new Map<string, NetworkRecord>()
  readonly endpoints = new Map<string, EndpointRecord>()
  readonly nodes = new Map<string, NodeRecord>()
  readonly alive = new Set<string>()
  /** Changes whenever a node record does. */
  nodesVersion = 0
  /** Changes whenever a node gets its first endpoint on a network, or loses its last one. */
  presenceVersion = 0
  /** Changes whenever a network record does. */
  networksVersion = 0
  readonly #endpointsOfNetwork = new EndpointIndex()
  /** By network: the number of endpoints of each node. */
  readonly #nodesOfNetwork = new Map<string, Map<string, number>>()
  readonly #endpointsOfNode = new EndpointIndex()
  readonly #nodeIndexes = new Map<string, NodeIndex>()
  readonly #endpointsOfWorkload = new EndpointIndex()
  readonly #endpointsOfAlias = new EndpointIndex()
  readonly #networkByName = new Map<string, string>()

  /** Ignores a batch at or below the present revision, unless it is a snapshot. */
  apply(batch: ChangeBatch): void {
    if (batch.snapshot) this.#clear()
    else if (batch.revision <= this.revision) return
    for (const change of batch.changes) this.#applyOne(change)
    this.revision = batch.revision
  }

  /** Applies changes without a revision: endpoints that enter or leave the catalog as this node's interest changes. */
  applyUnversioned(changes: readonly Change[]): void {
    for (const change of changes) this.#applyOne(change)
  }

  endpointsOf(networkId: string): Iterable<EndpointRecord> {
    return this.#endpointsOfNetwork.get(networkId)
  }

  /** Ids of the nodes that have an endpoint on the network. */
  nodesOf(networkId: string): Iterable<string> {
    return this.#nodesOfNetwork.get(networkId)?.keys() ?? []
  }

  endpointCount(networkId: string): number {
    return this.#endpointsOfNetwork.count(networkId)
  }

  /** By id, by name without regard to case, or by an unambiguous id prefix of at least 4 digits. */
  findNetwork(reference: string, tenant: string = DEFAULT_TENANT): NetworkRecord | undefined {
    const byId = this.networks.get(reference)
    if (byId) return byId
    const byName = this.#networkByName.get(`${tenant}/${foldName(reference)}`)
    if (byName) return this.networks.get(byName)
    return findByIdPrefix(this.networks.values(), reference)
  }

  findNode(reference: string): NodeRecord | undefined {
    const byId = this.nodes.get(reference)
    if (byId) return byId
    const folded = foldName(reference)
    for (const node of this.nodes.values()) if (foldName(node.name) === folded) return node
    return undefined
  }

  /** By id, or by name; the exact name of a workload wins over `<workload>.<network>`. */
  findEndpoint(reference: string): EndpointRecord | undefined {
    const byId = this.endpoints.get(reference)
    if (byId) return byId
    const exact = [...this.endpointsOfWorkload(reference)].find((e) => foldName(e.name) === foldName(e.workload))
    return exact ?? this.#findQualified(reference)
  }

  /** All names, to suggest from when one was not found. */
  namesOf(kind: "networks" | "endpoints" | "nodes"): string[] {
    return [...this[kind].values()].map(({ name }) => name)
  }

  /** The endpoints of a workload, on any node. */
  endpointsOfWorkload(workload: string): Iterable<EndpointRecord> {
    return this.#endpointsOfWorkload.get(foldName(workload))
  }

  /** The endpoints of workloads with this alias, on any node. */
  endpointsOfAlias(alias: string): Iterable<EndpointRecord> {
    return this.#endpointsOfAlias.get(foldName(alias))
  }

  endpointsOfNode(nodeId: string): EndpointRecord[] {
    return [...this.#endpointsOfNode.get(nodeId)]
  }

  /** Built at the first call and then kept up to date, so call it only for the own node. A snapshot replaces it. */
  indexOfNode(nodeId: string): NodeIndex {
    const known = this.#nodeIndexes.get(nodeId)
    if (known) return known
    const index = new NodeIndex()
    for (const endpoint of this.#endpointsOfNode.get(nodeId)) index.update("add", endpoint)
    this.#nodeIndexes.set(nodeId, index)
    return index
  }

  /** `<workload>.<network>`. Both parts may contain dots, so every split is tried. */
  #findQualified(reference: string): EndpointRecord | undefined {
    for (let dot = reference.indexOf("."); dot > 0; dot = reference.indexOf(".", dot + 1)) {
      const network = this.#networkByName.get(`${DEFAULT_TENANT}/${foldName(reference.slice(dot + 1))}`)
      if (network === undefined) continue
      for (const endpoint of this.endpointsOfWorkload(reference.slice(0, dot))) {
        if (endpoint.networkId === network) return endpoint
      }
    }
    return undefined
  }

  #clear(): void {
    this.nodesVersion++
    this.networksVersion++
    this.networks.clear()
    this.endpoints.clear()
    this.nodes.clear()
    this.alive.clear()
    this.#endpointsOfNetwork.clear()
    this.#nodesOfNetwork.clear()
    this.#endpointsOfNode.clear()
    this.#nodeIndexes.clear()
    this.#endpointsOfWorkload.clear()
    this.#endpointsOfAlias.clear()
    this.#networkByName.clear()
  }

  #applyOne(change: Change): void {
    switch (change.type) {
      case "network":
        this.#applyNetwork(change.id, change.value)
        break
      case "endpoint":
        this.#applyEndpoint(change.id, change.value)
        break
      case "node":
        this.nodesVersion++
        if (change.value) this.nodes.set(change.id, change.value)
        else this.nodes.delete(change.id)
        break
      case "alive":
        if (change.value) this.alive.add(change.id)
        else this.alive.delete(change.id)
        break
      default:
        unreachable(change)
    }
  }

  #applyNetwork(id: string, value: NetworkRecord | null): void {
    this.networksVersion++
    const before = this.networks.get(id)
    const name = before ? `${before.tenant}/${foldName(before.name)}` : ""
    // After a restore, a lost network may be kept for a while beside the cluster's one of its name.
    if (this.#networkByName.get(name) === id) this.#networkByName.delete(name)
    if (!value) {
      this.networks.delete(id)
      return
    }
    this.networks.set(id, value)
    this.#networkByName.set(`${value.tenant}/${foldName(value.name)}`, id)
  }

  #applyEndpoint(id: string, value: EndpointRecord | null): void {
    const before = this.endpoints.get(id)
    if (before) this.#updateIndexes("remove", before)
    if (!value) {
      this.endpoints.delete(id)
      return
    }
    this.endpoints.set(id, value)
    this.#updateIndexes("add", value)
  }

  #updateIndexes(change: "add" | "remove", endpoint: EndpointRecord): void {
    this.#endpointsOfNetwork[change](endpoint.networkId, endpoint)
    this.#countNode(endpoint, change === "add" ? 1 : -1)
    this.#endpointsOfNode[change](endpoint.nodeId, endpoint)
    this.#nodeIndexes.get(endpoint.nodeId)?.update(change, endpoint)
    this.#endpointsOfWorkload[change](foldName(endpoint.workload), endpoint)
    for (const alias of endpoint.aliases ?? []) this.#endpointsOfAlias[change](foldName(alias), endpoint)
  }

  #countNode({ networkId, nodeId }: EndpointRecord, change: 1 | -1): void {
    const counts = this.#nodesOfNetwork.get(networkId) ?? new Map<string, number>()
    const count = (counts.get(nodeId) ?? 0) + change
    if (count > 0 !== counts.has(nodeId)) this.presenceVersion++
    if (count > 0) counts.set(nodeId, count)
    else counts.delete(nodeId)
    if (counts.size > 0) this.#nodesOfNetwork.set(networkId, counts)
    else this.#nodesOfNetwork.delete(networkId)
  }
}
