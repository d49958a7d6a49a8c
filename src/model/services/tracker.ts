/**
 * The members of all services, kept up to date with the catalog. A batch costs as much as the services that it
 * concerns; only a snapshot and the failure or return of a node concern all.
 */
import { aliasesOf } from "../aliases.ts"
import type { Catalog, Change, ChangeBatch } from "../catalog.ts"
import { RecordIndex } from "../endpoint-index.ts"
import type { EndpointRecord } from "../endpoint.ts"
import { foldName } from "../names.ts"
import { type Member, membersOf } from "./members.ts"
import { labelSelectorText, parseSelector } from "./selector.ts"
import { memberId, type ServiceRecord } from "./service.ts"

export interface TrackedService {
  service: ServiceRecord
  /** On a client, a network that it does not follow has only this node's members. */
  members: readonly Member[]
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
  /** By `<network id> <selector>`. */
  readonly #bySelector = new RecordIndex<ServiceRecord>()
  /** By the id of a member's endpoint, and by `memberId`. */
  readonly #byMember = new RecordIndex<ServiceRecord>()

  constructor(catalog: Catalog) {
    this.#catalog = catalog
  }

  /** Call after the catalog has applied the batch. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const records = this.#catalog.records("services")
    const concerned = new Set<string>()
    if (snapshot || changes.some(({ type }) => type === "alive"))
      for (const id of [...this.services.keys(), ...records.keys()]) concerned.add(id)
    else if (records.size + this.services.size > 0)
      for (const change of changes) for (const service of this.#concernedBy(change)) this.#add(service, concerned)
    this.changes = [...concerned].flatMap((id) => this.#refresh(id, records.get(id)) ?? [])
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
    const after = service && { service, members: membersOf(this.#catalog, service) }
    if (isSame(before, after)) return undefined
    if (before) this.#index("remove", before)
    if (after) this.#index("add", after)
    return { before, after }
  }

  #index(change: "add" | "remove", tracked: TrackedService): void {
    const { service, members } = tracked
    if (change === "add") this.services.set(service.id, tracked)
    else this.services.delete(service.id)
    this.#bySelector[change](`${service.networkId} ${keyOf(service.select)}`, service)
    for (const { endpoint } of members)
      for (const key of [endpoint.id, memberId(service.id, endpoint.id)]) this.#byMember[change](key, service)
  }
}

/** A record is replaced when it changes, and by a snapshot. */
function isSame(a: TrackedService | undefined, b: TrackedService | undefined): boolean {
  if (!a || !b) return a === b
  const hasMember = ({ endpoint, health, output }: Member, at: number) =>
    endpoint === b.members[at]!.endpoint && health === b.members[at]!.health && output === b.members[at]!.output
  return a.service === b.service && a.members.length === b.members.length && a.members.every(hasMember)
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
