/**
 * The catalog: the replicated records of the cluster at one revision. Each node keeps a copy and updates it
 * with the store's changes in order. The desired state of the kernel is a function of it.
 */
import { assert } from "../base/assert.ts"
import { aliasesOf } from "./aliases.ts"
import type { EndpointRecord } from "./endpoint.ts"
import { RecordIndex, NodeIndex } from "./endpoint-index.ts"
import type { LogPosition } from "./log-position.ts"
import { findByIdPrefix, notFound } from "./lookup.ts"
import { ALL_TENANTS, DEFAULT_TENANT, foldName, qualifiedName, tenantOf } from "./name-rule.ts"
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
import type { RouteRecord } from "./routing/route.ts"
import type { RuleRecord } from "./rules/rule.ts"
import { labelSelectorText } from "./services/selector.ts"
import type { ServiceRecord } from "./services/service.ts"

/** The change of one record. `value` null: the record was removed. */
export type Change =
  | { [P in Plural]: { type: KindOf<P>; id: string; value: RecordOf<P> | null } }[Plural]
  /** A node's lease: alive while it holds one. `packed`: its short form between nodes, in a big cluster. */
  | { type: "alive"; id: string; value: true | null; packed?: string }

export function changeOf(plural: Plural, id: string, value: Identified | null): Change {
  return { type: resourceOf(plural).kind, id, value } as Change
}

/** The feature that a node needs to apply the change; undefined where every release can. */
export function featureOf({ type, value }: Change): FeatureUse | undefined {
  const plural = type === "alive" ? undefined : pluralOf(type)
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
  /** Only with etcd: a position that includes the batch. */
  position?: LogPosition
}

export interface StreamStart {
  /** The cluster's revision when the stream started. A subscriber that has reached it is up to date. */
  head: number
  /**
   * The networks whose endpoints the stream carries, beside the subscriber's own endpoints; null: all. In a batch that
   * is not a snapshot, the changes are the endpoints of the networks that are new to the subscriber.
   */
  networks: string[] | null
  /** The store lacks the subscriber's position: it continues from an older state. The batch is a snapshot. */
  isRewound?: boolean
}

/** What the catalogs of the tenants have in common with the whole one. */
interface Common {
  revision: number
  nodesVersion: number
  nodes: Map<string, RecordOf<"nodes">>
  alive: Set<string>
}

export class Catalog {
  /** The tenant in which names are looked up. In the whole catalog, ids and lists cover all tenants. */
  readonly tenant: string
  readonly #common: Common
  /** The catalogs that `of` has returned; null in one of those. */
  readonly #ofTenant: Map<string, Catalog> | null
  /** Whether it has ever had a record of another tenant than `default`. */
  #hasTenants = false
  readonly #tenantOfChange = new WeakMap<Change, string>()
  readonly #records = new Map(plurals().map((plural) => [plural, new Map<string, Identified>()]))
  readonly #ofNetwork = new Map(replicated("network").map((plural) => [plural, new RecordIndex<Located>()]))
  readonly networks = this.records("networks")
  readonly endpoints = this.records("endpoints")
  readonly nodes: Common["nodes"]
  readonly alive: Set<string>
  /** The services with published ports, by id. */
  readonly publishedServices = new Map<string, ServiceRecord>()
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
  /** By the id of the network, `<network id>/<name>`, `/<name>` and `<network id>@<address>`. */
  readonly #services = new RecordIndex<ServiceRecord>()
  readonly #rulesOfNetwork = new RecordIndex<RuleRecord>()
  readonly #routesOfNetwork = new RecordIndex<RouteRecord>()

  /** `part` is only for `of`. */
  constructor(part?: { tenant: string; common: Common }) {
    this.tenant = part?.tenant ?? DEFAULT_TENANT
    this.#ofTenant = part ? null : new Map()
    this.#common = part?.common ?? { revision: 0, nodesVersion: 0, nodes: new Map(), alive: new Set() }
    this.nodes = this.#common.nodes
    this.alive = this.#common.alive
    this.#records.set("nodes", this.nodes)
  }

  /** Whether `of` has made it, so that it lacks the records of other tenants. */
  get isPart(): boolean {
    return this.#ofTenant === null
  }

  get revision(): number {
    return this.#common.revision
  }

  /** Changes whenever a node record does. */
  get nodesVersion(): number {
    return this.#common.nodesVersion
  }

  /**
   * A catalog with all nodes and only the records of this tenant, which follows the changes of this one. Ask again for
   * each use: until a tenant exists, that of `default` is the whole catalog. ALL_TENANTS: this catalog.
   */
  of(tenant: string): Catalog {
    if (tenant === ALL_TENANTS || (tenant === this.tenant && !this.#hasTenants)) return this
    assert(this.#ofTenant, `the catalog of tenant ${this.tenant} has no part for another`)
    const known = this.#ofTenant.get(tenant)
    if (known) return known
    const part = new Catalog({ tenant, common: this.#common })
    for (const [plural, records] of this.#records)
      for (const record of records.values())
        if (this.tenantOfRecord(plural, record) === tenant) part.#applyOne(changeOf(plural, record.id, record))
    this.#ofTenant.set(tenant, part)
    return part
  }

  /** Null for a record of the whole cluster. Undefined for one whose network is not in this catalog. */
  tenantOfRecord(plural: Plural, record: Identified): string | null | undefined {
    if (plural === "tenants") return nameOf(record)
    if (plural === "networks" || plural === "endpoints") return tenantOf(record as { tenant?: string })
    return "networkId" in record ? this.networks.get(record.networkId as string)?.tenant : null
  }

  /** The tenant of the record of a change that was applied, also of a removal. Undefined for nodes. */
  tenantOfChange(change: Change): string | undefined {
    if (change.type === "node" || change.type === "alive") return undefined
    return this.#hasTenants ? this.#tenantOfChange.get(change) : DEFAULT_TENANT
  }

  /** Ignores a batch at or below the present revision, unless it is a snapshot. */
  apply(batch: ChangeBatch): void {
    if (batch.snapshot) this.#clear()
    else if (batch.revision <= this.revision) return
    for (const change of batch.changes) this.#applyOne(change)
    this.#common.revision = batch.revision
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

  /**
   * By id, by name without regard to case, or by an unambiguous id prefix of at least 4 digits. With `tenant`, only a
   * network of that one; without, the whole catalog also finds `<network>.<tenant>`.
   */
  findNetwork(reference: string, tenant?: string): NetworkRecord | undefined {
    if (tenant !== undefined) return this.of(tenant).findNetwork(reference)
    const byId = this.networks.get(reference)
    if (byId) return byId
    const byName = this.#networkByName.get(foldName(reference))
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
    const catalog = plural === "tenants" ? this : this.of(this.tenant)
    return Array.from(catalog.records(plural).values(), nameOf)
  }

  /** The endpoints of a workload, on any node. */
  endpointsOfWorkload(workload: string, tenant = this.tenant): Iterable<EndpointRecord> {
    return this.#endpointsOfWorkload.get(nameIn(tenant, workload))
  }

  /** A workload of the same name on another node is another workload. */
  endpointsOfWorkloadOn(nodeId: string, workload: string, tenant = this.tenant): EndpointRecord[] {
    return [...this.endpointsOfWorkload(workload, tenant)].filter((each) => each.nodeId === nodeId)
  }

  /** The endpoints of workloads with this alias, on any node. */
  endpointsOfAlias(alias: string, tenant = this.tenant): Iterable<EndpointRecord> {
    return this.#endpointsOfAlias.get(nameIn(tenant, alias))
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

  routesOf(networkId: string): Iterable<RouteRecord> {
    return this.#routesOfNetwork.get(networkId)
  }

  /** Ids of the networks of `publishedServices`. Every node follows them. */
  publishedNetworks(): Set<string> {
    return new Set(this.publishedServices.values().map(({ networkId }) => networkId))
  }

  serviceNamed(networkId: string, name: string): ServiceRecord | undefined {
    const [service] = this.#services.get(`${networkId}/${foldName(name)}`)
    return service
  }

  /** `address` is canonical text. */
  serviceAt(networkId: string, address: string): ServiceRecord | undefined {
    const [service] = this.#services.get(`${networkId}@${address}`)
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
      const network = this.#networkByName.get(foldName(reference.slice(dot + 1)))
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
    const own = this.of(this.tenant)
    if (own !== this) return services.get(reference) ?? own.#findService(reference)
    const qualified = ({ name, networkId }: ServiceRecord) => `${name}.${this.nameOf("networks", networkId)}`
    const withName = (name: string) => [...this.#services.get(`/${foldName(name)}`)]
    const named = withName(reference)
    if (named.length > 1)
      throw new OvlError("service_ambiguous", `service ${reference}: on ${named.length} networks`, {
        hint: `add the network, such as ${named.slice(0, 2).map(qualified).join(" or ")}`,
      })
    // Both parts may contain dots, so every split is tried.
    const candidates = [...reference.matchAll(/\./g)].flatMap(({ index }) => withName(reference.slice(0, index)))
    const isQualified = (each: ServiceRecord) => foldName(qualified(each)) === foldName(reference)
    const found = services.get(reference) ?? named[0] ?? candidates.find(isQualified)
    return found ?? findByIdPrefix(services.values(), reference)
  }

  #clear(): void {
    for (const part of this.#ofTenant?.values() ?? []) part.#clear()
    this.#common.nodesVersion++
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
    this.#routesOfNetwork.clear()
    this.publishedServices.clear()
  }

  #applyOne(change: Change): void {
    const { type, id, value } = change
    if (type === "alive") return void (value ? this.alive.add(id) : this.alive.delete(id))
    if (type === "network") this.#indexNetwork(id, value)
    if (type === "endpoint") this.#indexEndpoint(id, value)
    if (type === "service") this.#indexService(id, value)
    if (type === "rule") this.#indexRule(id, value)
    if (type === "route") this.#indexRoute(id, value)
    if (type === "node") this.#common.nodesVersion++
    const plural = pluralOf(type)
    assert(plural, `a server sent a change of the unknown kind ${type}`)
    const [records, ofNetwork] = [this.#records.get(plural)!, this.#ofNetwork.get(plural)]
    const before = records.get(id) as Located | undefined
    this.#passOn(plural, change, (value as Identified | null) ?? before)
    if (before) ofNetwork?.remove(before.networkId, before)
    if (!value) return void records.delete(id)
    records.set(id, value)
    ofNetwork?.add((value as Located).networkId, value as Located)
  }

  /** To the catalog of the record's tenant. */
  #passOn(plural: Plural, change: Change, record: Identified | undefined): void {
    if (!this.#ofTenant || !record) return
    const tenant = this.tenantOfRecord(plural, record)
    if (tenant && tenant !== DEFAULT_TENANT) this.#hasTenants = true
    // The network of a removed record may have gone before it.
    if (tenant === undefined && !change.value) for (const part of this.#ofTenant.values()) part.#applyOne(change)
    if (!tenant) return
    if (this.#hasTenants) this.#tenantOfChange.set(change, tenant)
    const part = this.#ofTenant.get(tenant)
    if (part) part.#applyOne(change)
    if (plural === "tenants" && !change.value) this.#ofTenant.delete(tenant)
  }

  #indexNetwork(id: string, value: NetworkRecord | null): void {
    this.networksVersion++
    const nameHere = (network: NetworkRecord) =>
      foldName(network.tenant === this.tenant ? network.name : qualifiedName(network))
    const before = this.networks.get(id)
    // After a restore, a lost network may be kept for a while beside the cluster's one of its name.
    if (before && this.#networkByName.get(nameHere(before)) === id) this.#networkByName.delete(nameHere(before))
    if (value) this.#networkByName.set(nameHere(value), id)
  }

  #indexService(id: string, value: ServiceRecord | null): void {
    const before = this.records("services").get(id)
    const service = value ?? before
    if (!service) return
    if (this.publishedServices.delete(id) || value?.publish.length) this.presenceVersion++
    if (value?.publish.length) this.publishedServices.set(id, value)
    // Its name and its network never change.
    const [networkId, name] = [service.networkId, foldName(service.name)]
    for (const key of [networkId, `${networkId}/${name}`, `/${name}`])
      this.#services[value ? "add" : "remove"](key, service)
    for (const vip of before?.vips ?? []) this.#services.remove(`${networkId}@${vip}`, service)
    for (const vip of value?.vips ?? []) this.#services.add(`${networkId}@${vip}`, service)
  }

  #indexRule(id: string, value: RuleRecord | null): void {
    const rule = value ?? this.records("rules").get(id)
    if (rule) this.#rulesOfNetwork[value ? "add" : "remove"](rule.networkId, rule)
  }

  #indexRoute(id: string, value: RouteRecord | null): void {
    const route = value ?? this.records("routes").get(id)
    if (route) this.#routesOfNetwork[value ? "add" : "remove"](route.networkId, route)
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
    this.#endpointsOfWorkload[change](nameIn(tenantOf(endpoint), endpoint.workload), endpoint)
    for (const alias of aliasesOf(endpoint)) this.#endpointsOfAlias[change](nameIn(tenantOf(endpoint), alias), endpoint)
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

function nameIn(tenant: string, name: string): string {
  return `${tenant}/${foldName(name)}`
}

/** A record without a name is known by its id. */
export function nameOf(record: Identified & { name?: string }): string {
  return record.name ?? record.id
}
