/** The desired state of one closed network's rules, kept up to date at the cost of each change. */
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import type { Catalog, ChangeBatch } from "../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import type { RulesChange, RulesState, SelectedAddress } from "../model/rules/tables.ts"
import { type ResolvedRule, resolvedText, resolveForKernel } from "../model/rules/resolve.ts"
import { selectEndpoints, selects } from "../model/services/members.ts"
import { formatSelector, type Selector } from "../model/services/selector.ts"
import { keyOf, keysOf } from "../model/services/tracker.ts"
import { subnetsOf } from "./desired-network.ts"

/** A change of a rule rewrites its group, so this divides its cost. A new connection visits each group that has rules. */
const GROUPS = 64

interface SelectorSet {
  text: string
  selector: Selector
  /** The number of sides of rules that have it. */
  uses: number
  /** With the number of endpoints that have the address: it may pass from one to another within a batch. */
  addresses: Map<string, number>
}

/** What a batch adds, or removes. */
type Part = { selectors: string[]; addresses: SelectedAddress[] }

export class NetworkRules {
  readonly #catalog: Catalog
  readonly #networkId: string
  readonly #families: Family[]
  /** Both by id, as of the last batch. */
  readonly #endpoints = new Map<string, EndpointRecord>()
  readonly #rules = new Map<string, ResolvedRule[]>()
  #groups: RulesState["groups"] = Array.from({ length: GROUPS }, () => [])
  /** By `keyOf` of the selector, and by its text. */
  readonly #sets = new Map<string, Map<string, SelectorSet>>()

  constructor(catalog: Catalog, networkId: string) {
    this.#catalog = catalog
    this.#networkId = networkId
    this.#families = [...new Set(subnetsOf(catalog, networkId).map(familyOf))].sort()
    this.apply({ snapshot: true, changes: [] })
  }

  /** The number of rules. */
  get size(): number {
    return this.#rules.size
  }

  get groups(): RulesState["groups"] {
    return this.#groups
  }

  get state(): RulesState {
    const sets = [...this.#sets.values()].flatMap((each) => [...each.values()])
    const part = { selectors: sets.map(({ text }) => text), addresses: sets.flatMap(selectedBy) }
    return { families: this.#families, groups: this.#groups, ...part }
  }

  /**
   * Call with every batch, after the catalog has applied it. `change` is null if the kernel stays as it is. `released` are
   * the addresses that endpoints have lost.
   */
  apply(batch: Pick<ChangeBatch, "snapshot" | "changes">): { change: RulesChange | null; released: string[] } {
    const [removed, added]: [Part, Part] = [
      { selectors: [], addresses: [] },
      { selectors: [], addresses: [] },
    ]
    const before = { families: this.#families, groups: this.#groups, ...removed }
    const released = this.#followEndpoints(this.#endpointIds(batch), removed, added)
    const hasLostRule = this.#followRules(this.#ruleIds(batch), removed, added)
    const after = { ...before, groups: this.#groups, ...added }
    const isNarrower = hasLostRule || removed.addresses.length > 0
    const isChanged = isNarrower || after.groups !== before.groups || added.addresses.length > 0
    return { change: isChanged ? { before, after, isNarrower } : null, released }
  }

  #endpointIds({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): Set<string> {
    if (snapshot) return new Set([...this.#endpoints.keys(), ...idsOf(this.#catalog.endpointsOf(this.#networkId))])
    return new Set(idsOf(changes.filter(({ type }) => type === "endpoint")))
  }

  /** A service may change what any rule means. */
  #ruleIds({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): Set<string> {
    const hasService = changes.some(
      ({ type, value }) => type === "service" && (value === null || value.networkId === this.#networkId),
    )
    if (snapshot || hasService)
      return new Set([...this.#rules.keys(), ...idsOf(this.#catalog.rulesOf(this.#networkId))])
    return new Set(idsOf(changes.filter(({ type }) => type === "rule")))
  }

  #followEndpoints(ids: Set<string>, removed: Part, added: Part): string[] {
    const [former, released]: [EndpointRecord[], string[]] = [[], []]
    for (const id of ids) {
      const [before, after] = [this.#endpoints.get(id), this.#ownRecord(this.#catalog.endpoints.get(id))]
      if (after) this.#endpoints.set(id, after)
      else this.#endpoints.delete(id)
      if (after) this.#count(after, 1, added)
      if (!before) continue
      former.push(before)
      released.push(...ipsOf(before).filter((ip) => !after || !ipsOf(after).includes(ip)))
    }
    // Counted down last, so that an address that stays is in neither part.
    for (const endpoint of former) this.#count(endpoint, -1, removed)
    return released
  }

  #count(endpoint: EndpointRecord, step: 1 | -1, part: Part): void {
    for (const key of new Set(keysOf(endpoint)))
      for (const set of this.#sets.get(key)?.values() ?? []) part.addresses.push(...count(set, endpoint, step))
  }

  /** True if a rule is gone, or means something else. */
  #followRules(ids: Set<string>, removed: Part, added: Part): boolean {
    const former: ResolvedRule[] = []
    const changedGroups = new Set<number>()
    for (const id of ids) {
      const record = this.#ownRecord(this.#catalog.records("rules").get(id))
      const [before, after] = [this.#rules.get(id), record && resolveForKernel(this.#catalog, record)]
      if (before?.map(resolvedText).join() === after?.map(resolvedText).join()) continue
      changedGroups.add(groupOf(id))
      if (before) former.push(...before)
      if (after) this.#rules.set(id, after)
      else this.#rules.delete(id)
      for (const selector of after?.flatMap(selectorsOf) ?? []) this.#useSet(selector, added)
    }
    for (const selector of former.flatMap(selectorsOf)) this.#releaseSet(selector, removed)
    if (changedGroups.size > 0) this.#regroup(changedGroups)
    return former.length > 0
  }

  /** In the order of ids, so that a restart finds the same table. */
  #regroup(changed: ReadonlySet<number>): void {
    const ids = Map.groupBy(this.#rules.keys(), groupOf)
    const rulesOf = (at: number) => (ids.get(at) ?? []).sort().flatMap((id) => this.#rules.get(id)!)
    this.#groups = this.#groups.map((group, at) => (changed.has(at) ? rulesOf(at) : group))
  }

  #useSet(selector: Selector, added: Part): void {
    const text = formatSelector(selector)
    const sets = this.#sets.getOrInsert(keyOf(text), new Map())
    const set = sets.getOrInsert(text, { text, selector, uses: 0, addresses: new Map() })
    if (set.uses++ > 0) return
    added.selectors.push(text)
    for (const endpoint of selectEndpoints(this.#catalog, this.#networkId, selector))
      added.addresses.push(...count(set, endpoint, 1))
  }

  #releaseSet(selector: Selector, removed: Part): void {
    const text = formatSelector(selector)
    const sets = this.#sets.get(keyOf(text))!
    if (--sets.get(text)!.uses > 0) return
    removed.selectors.push(text)
    sets.delete(text)
    if (sets.size === 0) this.#sets.delete(keyOf(text))
  }

  #ownRecord<T extends { networkId: string }>(record: T | undefined): T | undefined {
    return record?.networkId === this.#networkId ? record : undefined
  }
}

/** True if the batch may have closed one of the networks, or removed one of its rules. */
export function narrowsRules({ changes }: ChangeBatch, catalog: Catalog, networkIds: Iterable<string>): boolean {
  if (!changes.some(({ type, value }) => (type === "network" && value?.closed) || (type === "rule" && !value)))
    return false
  return [...networkIds].some((id) => catalog.networks.get(id)?.closed)
}

/** Returns the addresses that have entered the set, or left it. */
function count({ text, selector, addresses }: SelectorSet, endpoint: EndpointRecord, step: 1 | -1): SelectedAddress[] {
  return (selects(selector, endpoint) ? ipsOf(endpoint) : []).flatMap((ip) => {
    const holders = (addresses.get(ip) ?? 0) + step
    if (holders > 0) addresses.set(ip, holders)
    else addresses.delete(ip)
    return holders === (step === 1 ? 1 : 0) ? { selector: text, ip } : []
  })
}

function selectedBy({ text, addresses }: SelectorSet): SelectedAddress[] {
  return Array.from(addresses.keys(), (ip) => ({ selector: text, ip }))
}

function selectorsOf({ from, to }: ResolvedRule): Selector[] {
  return [from, to].flatMap((side) => (side.kind === "endpoints" ? side.selector : []))
}

/** An id is a hash. */
function groupOf(id: string): number {
  return Number.parseInt(id.slice(0, 2), 16) % GROUPS
}

function ipsOf(endpoint: EndpointRecord): string[] {
  return addressesOf(endpoint).map(bareIp)
}

function idsOf(records: Iterable<{ id: string }>): string[] {
  return Array.from(records, ({ id }) => id)
}
