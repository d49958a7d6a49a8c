/**
 * The catalog: the replicated records of the cluster at one revision. Each node keeps a copy and updates it
 * with the store's changes in order. The desired state of the kernel is a function of it.
 */
import { assert } from "../base/assert.ts"
import { aliasesOf } from "./aliases.ts"
import type { EndpointRecord } from "./endpoint.ts"
import { RecordIndex, NodeIndex } from "./endpoint-index.ts"
import { findByIdPrefix, notFound } from "./lookup.ts"
import { DEFAULT_TENANT, foldName } from "./names.ts"
import type { NetworkRecord } from "./network.ts"
import {
  featureOfRecord,
  type Identified,
  type KindOf,
  type Plural,
  pluralOf,
  plurals,
  type RecordOf,
  replicated,
  resourceOf,
} from "./resources.ts"
import type { FeatureUse } from "./features.ts"
import { OvlError } from "../base/errors.ts"
import type { RuleRecord } from "./rules/rule.ts"
import { labelSelectorText } from "./services/selector.ts"
import type { ServiceRecord } from "./services/service.ts"

/** The change of one record. `value` null: the record was removed. */
export type Change =
  | { [P in Plural]: { type: KindOf<P>; id: string; value: RecordOf<P> | null } }[Plural]
  /** A node's lease: alive while it holds one. */
  | { type: "alive"; id: string; value: true | null }

export function changeOf(plural: Plural, id: string, value: Identified | null): Change {
  return { type: resourceOf(plural).kind, id, value } as Change
}

/** The feature that a node needs to apply the change; undefined where every release can. */
export function featureOf({ type, value }: Change): FeatureUse | undefined {
  const plural = pluralOf(type)
  return plural && featureOfRecord(plural, value as Identified | null)
}

/** A record that is replicated by network. */
export interface Located extends Identified {
  networkId: string
  nodeId: string
}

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
  readonly #records = new Map(plurals().map((plural) => [plural, new Map<string, Identified>()]))
  readonly #ofNetwork = new Map(replicated("network").map((plural) => [plural, new RecordIndex<Located>()]))
  readonly networks = this.records("networks")
  readonly endpoints = this.records("endpoints")
  readonly nodes = this.records("nodes")
  readonly alive = new Set<string>()
  /** The services with published ports, by id. */
  readonly publishedServices = new Map<string, ServiceRecord>()
  /** Changes whenever a node record does. */
  nodesVersion = 0
  /** Changes whenever a node gets its first endpoint on a network or loses its last one, and with a published service. */
  presenceVersion = 0
  /** Changes whenever a network record does. */
  networksVersion = 0
  readonly #endpointsOfNetwork = this.#ofNetwork.get("endpoints") as RecordIndex
  /** By network: the number of endpoints of each node. */
  readonly #nodesOfNetwork = new Map<string, Map<string, number>>()
  readonly #endpointsOfNode = new RecordIndex()
  readonly #nodeIndexes = new Map<string, NodeIndex>()
  readonly #endpointsOfWorkload = new RecordIndex()
  readonly #endpointsOfAlias = new RecordIndex()
  /** By the text of the label's selector. */
  readonly #endpointsOfLabel = new RecordIndex()
  readonly #networkByName = new Map<string, string>()
  /** By the id of the network, and by `<network id>/<name>`. */
  readonly #services = new RecordIndex<ServiceRecord>()
  readonly #rulesOfNetwork = new RecordIndex<RuleRecord>()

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

  /** By id. Empty for a resource that is not replicated. */
  records<P extends Plural>(plural: P): Map<string, RecordOf<P>> {
    return this.#records.get(plural) as Map<string, RecordOf<P>>
  }

  /** The records of these networks that are replicated by network, as changes that add them. */
  changesOn(networkIds: readonly string[]): Change[] {
    return [...this.#ofNetwork].flatMap(([plural, index]) =>
      networkIds.flatMap((id) => Array.from(index.get(id), (record) => changeOf(plural, record.id, record))),
    )
  }

  /** By id, by name without regard to case, or by an id prefix; nodes and endpoints not by a prefix. */
  find<P extends Plural>(plural: P, reference: string): RecordOf<P> | undefined {
    if (plural === "networks") return this.findNetwork(reference) as RecordOf<P> | undefined
    if (plural === "endpoints") return this.findEndpoint(reference) as RecordOf<P> | undefined
    if (plural === "services") return this.#findService(reference) as RecordOf<P> | undefined
    const records = this.records(plural)
    const folded = foldName(reference)
    const exact = records.get(reference) ?? records.values().find((record) => foldName(nameOf(record)) === folded)
    return exact ?? (plural === "nodes" ? undefined : findByIdPrefix(records.values(), reference))
  }

  /** As `find`. Errors: those of `notFound`, with a similar name. */
  get<P extends Plural>(plural: P, reference: string): RecordOf<P> {
    const record = this.find(plural, reference)
    if (record) return record
    throw notFound(resourceOf(plural).kind, reference, this.namesOf(plural))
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

  /** By id, or by name; the exact name of a workload wins over `<workload>.<network>`. */
  findEndpoint(reference: string): EndpointRecord | undefined {
    const byId = this.endpoints.get(reference)
    if (byId) return byId
    const exact = [...this.endpointsOfWorkload(reference)].find((e) => foldName(e.name) === foldName(e.workload))
    return exact ?? this.#findQualified(reference)
  }

  /** All endpoints of a workload, else the one that `findEndpoint` returns. */
  endpointsNamed(reference: string): EndpointRecord[] {
    const ofWorkload = [...this.endpointsOfWorkload(reference)]
    return ofWorkload.length > 0 ? ofWorkload : [this.findEndpoint(reference) ?? []].flat()
  }

  /** For messages: the id stands in for an unknown record. */
  nameOf(plural: "nodes" | "networks", id: string): string {
    return this[plural].get(id)?.name ?? id
  }

  /** All names, to suggest from when one was not found. */
  namesOf(plural: Plural): string[] {
    return Array.from(this.records(plural).values(), nameOf)
  }

  /** The endpoints of a workload, on any node. */
  endpointsOfWorkload(workload: string): Iterable<EndpointRecord> {
    return this.#endpointsOfWorkload.get(foldName(workload))
  }

  /** A workload of the same name on another node is another workload. */
  endpointsOfWorkloadOn(nodeId: string, workload: string): EndpointRecord[] {
    return [...this.endpointsOfWorkload(workload)].filter((each) => each.nodeId === nodeId)
  }

  /** The endpoints of workloads with this alias, on any node. */
  endpointsOfAlias(alias: string): Iterable<EndpointRecord> {
    return this.#endpointsOfAlias.get(foldName(alias))
  }

  /** The endpoints that `label:KEY=VALUE` selects, on any network. */
  endpointsOfLabel(selector: string): Iterable<EndpointRecord> {
    return this.#endpointsOfLabel.get(selector)
  }

  servicesOf(networkId: string): Iterable<ServiceRecord> {
    return this.#services.get(networkId)
  }

  rulesOf(networkId: string): Iterable<RuleRecord> {
    return this.#rulesOfNetwork.get(networkId)
  }

  /** Ids of the networks of `publishedServices`. Every node follows them. */
  publishedNetworks(): Set<string> {
    return new Set(this.publishedServices.values().map(({ networkId }) => networkId))
  }

  serviceNamed(networkId: string, name: string): ServiceRecord | undefined {
    const [service] = this.#services.get(`${networkId}/${foldName(name)}`)
    return service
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

  /** By id, name, `<service>.<network>` or id prefix. Errors: service_ambiguous (usage). */
  #findService(reference: string): ServiceRecord | undefined {
    const services = this.records("services")
    const qualified = ({ name, networkId }: ServiceRecord) => `${name}.${this.nameOf("networks", networkId)}`
    const named = [...this.networks.keys()].flatMap((id) => this.serviceNamed(id, reference) ?? [])
    if (named.length > 1)
      throw new OvlError("service_ambiguous", `service ${reference}: on ${named.length} networks`, {
        kind: "usage",
        hint: `add the network, such as ${named.slice(0, 2).map(qualified).join(" or ")}`,
      })
    const isQualified = (each: ServiceRecord) => foldName(qualified(each)) === foldName(reference)
    const found = services.get(reference) ?? named[0] ?? services.values().find(isQualified)
    return found ?? findByIdPrefix(services.values(), reference)
  }

  #clear(): void {
    this.nodesVersion++
    this.networksVersion++
    for (const records of [...this.#records.values(), ...this.#ofNetwork.values()]) records.clear()
    this.alive.clear()
    this.#nodesOfNetwork.clear()
    this.#endpointsOfNode.clear()
    this.#nodeIndexes.clear()
    this.#endpointsOfWorkload.clear()
    this.#endpointsOfAlias.clear()
    this.#endpointsOfLabel.clear()
    this.#networkByName.clear()
    this.#services.clear()
    this.#rulesOfNetwork.clear()
    this.publishedServices.clear()
  }

  #applyOne(change: Change): void {
    const { type, id, value } = change
    if (type === "alive") return void (value ? this.alive.add(id) : this.alive.delete(id))
    if (type === "network") this.#indexNetwork(id, value)
    if (type === "endpoint") this.#indexEndpoint(id, value)
    if (type === "service") this.#indexService(id, value)
    if (type === "rule") this.#indexRule(id, value)
    if (type === "node") this.nodesVersion++
    const plural = pluralOf(type)
    assert(plural, `a server sent a change of the unknown kind ${type}`)
    const [records, ofNetwork] = [this.#records.get(plural)!, this.#ofNetwork.get(plural)]
    const before = records.get(id) as Located | undefined
    if (before) ofNetwork?.remove(before.networkId, before)
    if (!value) return void records.delete(id)
    records.set(id, value)
    ofNetwork?.add((value as Located).networkId, value as Located)
  }

  #indexNetwork(id: string, value: NetworkRecord | null): void {
    this.networksVersion++
    const before = this.networks.get(id)
    const name = before ? `${before.tenant}/${foldName(before.name)}` : ""
    // After a restore, a lost network may be kept for a while beside the cluster's one of its name.
    if (this.#networkByName.get(name) === id) this.#networkByName.delete(name)
    if (value) this.#networkByName.set(`${value.tenant}/${foldName(value.name)}`, id)
  }

  #indexService(id: string, value: ServiceRecord | null): void {
    const service = value ?? this.records("services").get(id)
    if (!service) return
    if (this.publishedServices.delete(id) || value?.publish.length) this.presenceVersion++
    if (value?.publish.length) this.publishedServices.set(id, value)
    // Its name and its network never change.
    for (const key of [service.networkId, `${service.networkId}/${foldName(service.name)}`])
      this.#services[value ? "add" : "remove"](key, service)
  }

  #indexRule(id: string, value: RuleRecord | null): void {
    const rule = value ?? this.records("rules").get(id)
    if (rule) this.#rulesOfNetwork[value ? "add" : "remove"](rule.networkId, rule)
  }

  #indexEndpoint(id: string, value: EndpointRecord | null): void {
    const before = this.endpoints.get(id)
    if (before) this.#updateIndexes("remove", before)
    if (value) this.#updateIndexes("add", value)
  }

  #updateIndexes(change: "add" | "remove", endpoint: EndpointRecord): void {
    this.#countNode(endpoint, change === "add" ? 1 : -1)
    this.#endpointsOfNode[change](endpoint.nodeId, endpoint)
    this.#nodeIndexes.get(endpoint.nodeId)?.update(change, endpoint)
    this.#endpointsOfWorkload[change](foldName(endpoint.workload), endpoint)
    for (const alias of aliasesOf(endpoint)) this.#endpointsOfAlias[change](foldName(alias), endpoint)
    for (const [key, value] of Object.entries(endpoint.labels ?? {}))
      this.#endpointsOfLabel[change](labelSelectorText(key, value), endpoint)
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

/** A record without a name is known by its id. */
export function nameOf(record: Identified & { name?: string }): string {
  return record.name ?? record.id
}
