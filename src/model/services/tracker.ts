/**
 * The members of all services, kept up to date with the catalog. A batch costs as much as the services that it
 * concerns; only a snapshot and the failure, return or drain of a node concern all.
 */
import { aliasesOf } from "../aliases.ts"
import type { Catalog, Change, ChangeBatch } from "../catalog.ts"
import { RecordIndex } from "../endpoint-index.ts"
import type { EndpointRecord } from "../endpoint.ts"
import { foldName } from "../names.ts"
import { type Findings, NO_FINDINGS } from "./findings.ts"
import { type Member, membersOf, standbysOf } from "./members.ts"
import { labelSelectorText, parseSelector } from "./selector.ts"
import { memberId, type ServiceRecord } from "./service.ts"
import { STAGES } from "./stages.ts"

export interface TrackedService {
  service: ServiceRecord
  /** On a client, a network that it does not follow has only this node's members. */
  members: readonly Member[]
  /** As `standbysOf`. */
  standbys: readonly Member[]
}

/** Undefined: the service is new, or removed. */
export interface ServiceChange {
  before: TrackedService | undefined
  after: TrackedService | undefined
}

/** The key of selectors that any endpoint of the network may match. */
const ANY = "*"

export class ServiceTracker {
  /** By id. */
  readonly services = new Map<string, TrackedService>()
  /** What the last batch has changed. */
  changes: readonly ServiceChange[] = []
  readonly #catalog: Catalog
  readonly #findings: Findings
  /** Ids of the nodes that are drained. */
  readonly #drained = new Set<string>()
  /** By `<network id> <selector>`. */
  readonly #bySelector = new RecordIndex<ServiceRecord>()
  /** By the id of a member's endpoint, and by `memberId`. */
  readonly #byMember = new RecordIndex<ServiceRecord>()

  constructor(catalog: Catalog, findings = NO_FINDINGS) {
    this.#catalog = catalog
    this.#findings = findings
  }

  /** Call after the catalog has applied the batch. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const records = this.#catalog.records("services")
    const concerned = new Set<string>()
    const hasDrain = this.#followDrains(snapshot, changes)
    if (snapshot || hasDrain || changes.some(({ type }) => type === "alive"))
      for (const id of [...this.services.keys(), ...records.keys()]) concerned.add(id)
    else if (records.size + this.services.size > 0)
      for (const change of changes) for (const service of this.#concernedBy(change)) this.#add(service, concerned)
    this.refresh(concerned)
  }

  /** Call when the findings about members of these services have changed. Sets `changes` as a batch does. */
  refresh(ids: Iterable<string>): void {
    const records = this.#catalog.records("services")
    this.changes = [...ids].flatMap((id) => this.#refresh(id, records.get(id)) ?? [])
  }

  /** True if a drain of a node has begun or ended. */
  #followDrains(snapshot: boolean, changes: readonly Change[]): boolean {
    if (snapshot) this.#drained.clear()
    const changed = changes.filter(
      ({ type, id, value }) => type === "node" && (value?.drained === true) !== this.#drained.has(id),
    )
    for (const { id } of changed) if (!this.#drained.delete(id)) this.#drained.add(id)
    return changed.length > 0
  }

  #concernedBy({ type, id, value }: Change): ServiceRecord[] {
    if (type === "service") return [value ?? this.services.get(id)?.service ?? []].flat()
    if (type === "member") return [...this.#byMember.get(id)]
    if (type !== "endpoint") return []
    const selecting = value ? keysOf(value).flatMap((key) => this.#selecting(value.networkId, key)) : []
    return [...this.#byMember.get(id), ...selecting]
  }

  /** With the services that select it by name. */
  #add(service: ServiceRecord, concerned: Set<string>): void {
    if (concerned.has(service.id)) return
    concerned.add(service.id)
    for (const other of this.#selecting(service.networkId, foldName(service.name))) this.#add(other, concerned)
  }

  #selecting(networkId: string, key: string): ServiceRecord[] {
    return [...this.#bySelector.get(`${networkId} ${key}`)]
  }

  #refresh(id: string, service: ServiceRecord | undefined): ServiceChange | undefined {
    const before = this.services.get(id)
    const after = service && {
      service,
      members: membersOf(this.#catalog, service, this.#findings),
      standbys: standbysOf(this.#catalog, service),
    }
    if (isSame(before, after)) return undefined
    if (before) this.#index("remove", before)
    if (after) this.#index("add", after)
    return { before, after }
  }

  #index(change: "add" | "remove", tracked: TrackedService): void {
    const { service, members, standbys } = tracked
    if (change === "add") this.services.set(service.id, tracked)
    else this.services.delete(service.id)
    for (const select of new Set(STAGES.map((stage) => stage(service).select)))
      this.#bySelector[change](`${service.networkId} ${keyOf(select)}`, service)
    for (const { endpoint } of [...members, ...standbys])
      for (const key of [endpoint.id, memberId(service.id, endpoint.id)]) this.#byMember[change](key, service)
  }
}

/** A record is replaced when it changes, and by a snapshot. */
function isSame(a: TrackedService | undefined, b: TrackedService | undefined): boolean {
  if (!a || !b) return a === b
  return a.service === b.service && areSame(a.members, b.members) && areSame(a.standbys, b.standbys)
}

function areSame(some: readonly Member[], others: readonly Member[]): boolean {
  const keys = ["endpoint", "health", "output", "failsIn", "isUnverified", "isTried", "isLost"] as const
  return some.length === others.length && some.every((one, at) => keys.every((key) => one[key] === others[at]![key]))
}

/** The selector can select only endpoints whose `keysOf` have this key. */
export function keyOf(select: string): string {
  const selector = parseSelector(select)
  if (selector.kind === "name") return selector.name
  return selector.kind === "label" ? select : ANY
}

export function keysOf(endpoint: EndpointRecord): string[] {
  const labels = Object.entries(endpoint.labels ?? {}).map(([key, value]) => labelSelectorText(key, value))
  return [ANY, ...[endpoint.workload, ...aliasesOf(endpoint)].map(foldName), ...labels]
}
