/** Keeps the desired state of one closed network's rules up to date. An update costs in proportion to what changed. */
import { fnv1a } from "../base/hash.ts"
import { type Family, familyOf } from "../model/addresses/ip.ts"
import type { ClusterState, ChangeBatch } from "../model/cluster-state.ts"
import { bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import type { RulesChange, RulesState, SelectedAddress, TaggedRule, TaggedSide } from "../model/rules/tables.ts"
import { publicNodeAddresses, subnetsNotOutside } from "../model/rules/outside.ts"
import { type RuleSide, resolveForKernel, servicesTextOf } from "../model/rules/resolve.ts"
import type { RuleRecord } from "../model/rules/rule.ts"
import { ruleEndpoints, ruleKeysOf, ruleSelects } from "../model/rules/selection.ts"
import { formatSelector, OUTSIDE_SELECTOR, type Selector } from "../model/services/selector.ts"
import { keyOf } from "../model/services/tracker.ts"
import { subnetsOf } from "./desired-network.ts"
import { assert } from "../base/assert.ts"
import { isOpenMember, type OpenPart, openPartOf } from "../model/rules/open-part.ts"

/**
 * The number of groups that a network's rules are divided into. A change of a rule rewrites only its group, but a new
 * connection visits each group that has rules.
 */
const GROUPS = 64
/**
 * The number of further groups for rules from `net:outside`, and again for rules to it. Each such group has an
 * nf_tables rule for every subnet that is not outside.
 */
const OUTSIDE_GROUPS = 8
/** The number of the last group, which has the rule to the part of the network that `--closed-to` leaves open. */
const OPEN_GROUP = GROUPS + 2 * OUTSIDE_GROUPS
/** The id of that rule among the network's rules. */
const OPEN_RULE = "open"
/** The beginning of the text of the set with the open members. No selector has a space before its first colon. */
const OPEN_SET = "all but "

interface SelectorSet {
  text: string
  has: (endpoint: EndpointRecord) => boolean
  tag: number
  /** The number of rule sides (`from` or `to`) that use this selector. */
  uses: number
  /**
   * The selected addresses, each with the number of endpoints that have it. An address may pass from one endpoint to
   * another within a batch.
   */
  addresses: Map<string, number>
}

/**
 * A rule as last resolved. A rule's id is a hash of its settings, so only services and routes can change what it
 * allows.
 */
interface FollowedRule {
  /**
   * A text of what the rule's two sides take from services and routes. The rule is resolved again when this text
   * changes.
   */
  inputs: string
  group: number
  resolved: TaggedRule[]
}

/** The selected addresses that a batch of changes adds, or that it removes. */
type Part = SelectedAddress[]

const NO_ADDRESSES: ReadonlySet<string> = new Set()

export class NetworkRules {
  readonly #families: Family[]
  /** The network's endpoints by id, as of the last batch. `#rules` has its rules in the same way. */
  readonly #endpoints = new Map<string, EndpointRecord>()
  readonly #rules = new Map<string, FollowedRule>()
  #groups: RulesState["groups"] = Array.from({ length: OPEN_GROUP + 1 }, () => [])
  /** The selectors in use, indexed first by `keyOfSet` of the selector and then by its text. */
  readonly #sets = new Map<string, Map<string, SelectorSet>>()
  readonly #tags = new Set<number>()
  readonly #outsideTag = this.#newTag(OUTSIDE_SELECTOR)
  /** The addresses of the nodes, while a rule has `net:outside`. */
  #nodes = NO_ADDRESSES

  constructor(
    private readonly clusterState: ClusterState,
    private readonly networkId: string,
  ) {
    this.#families = [...new Set(subnetsOf(clusterState, networkId).map(familyOf))].sort()
    this.apply({ snapshot: true, changes: [] })
  }

  /** The number of rules. */
  get size(): number {
    return this.#rules.size - Number(this.#rules.has(OPEN_RULE))
  }

  get groups(): RulesState["groups"] {
    return this.#groups
  }

  get state(): RulesState {
    const sets = [...this.#sets.values()].flatMap((each) => [...each.values()])
    const addresses = [...sets.flatMap(selectedBy), ...this.#notOutside(this.#nodes)]
    return { families: this.#families, groups: this.#groups, addresses }
  }

  /**
   * Follows a batch of changes. Call it with every batch, after the cluster state has applied the batch. In the result,
   * `change` is null if the kernel needs no change, and `released` has the addresses that endpoints have lost.
   */
  apply(batch: Pick<ChangeBatch, "snapshot" | "changes">): { change: RulesChange | null; released: string[] } {
    const removed: Part = []
    const added: Part = []
    const before = { families: this.#families, groups: this.#groups, addresses: removed }
    const released = this.#followEndpoints(this.#endpointIds(batch), removed, added)
    const hasLostRule = this.#followRules(this.#ruleIds(batch), removed, added)
    const hasNewNode = this.#followNodes(removed, added)
    const after = { ...before, groups: this.#groups, addresses: added }
    const isNarrower = hasLostRule || hasNewNode || removed.length > 0
    const isChanged = isNarrower || after.groups !== before.groups || added.length > 0
    return { change: isChanged ? { before, after, isNarrower } : null, released }
  }

  #endpointIds({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): Set<string> {
    if (snapshot) return new Set([...this.#endpoints.keys(), ...idsOf(this.clusterState.endpointsOf(this.networkId))])
    return new Set(idsOf(changes.filter(({ type }) => type === "endpoint")))
  }

  /**
   * Returns the ids of the rules that a batch may affect. A changed service or route may change what any rule means.
   * The open part also depends on the network's record.
   */
  #ruleIds({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): Set<string> {
    const concernsAll = changes.some(
      ({ type, value }) =>
        (type === "service" || type === "route") && (value === null || value.networkId === this.networkId),
    )
    if (snapshot || concernsAll)
      return new Set([OPEN_RULE, ...this.#rules.keys(), ...idsOf(this.clusterState.rulesOf(this.networkId))])
    const ids = new Set(idsOf(changes.filter(({ type }) => type === "rule")))
    return changes.some(({ type, id }) => type === "network" && id === this.networkId) ? ids.add(OPEN_RULE) : ids
  }

  #followEndpoints(ids: Set<string>, removed: Part, added: Part): string[] {
    const former: EndpointRecord[] = []
    const released: string[] = []
    for (const id of ids) {
      const before = this.#endpoints.get(id)
      const after = this.#ownRecord(this.clusterState.endpoints.get(id))
      if (before === after) continue
      if (after) this.#endpoints.set(id, after)
      else this.#endpoints.delete(id)
      if (after) this.#count(after, 1, added)
      if (!before) continue
      former.push(before)
      released.push(...bareAddressesOf(before).filter((ip) => !after || !bareAddressesOf(after).includes(ip)))
    }
    // The addresses of the endpoints' former records leave the selectors' sets last, so that an address that stays is
    // neither added nor removed.
    for (const endpoint of former) this.#count(endpoint, -1, removed)
    return released
  }

  #count(endpoint: EndpointRecord, step: 1 | -1, part: Part): void {
    for (const key of new Set(ruleKeysOf(endpoint)))
      for (const set of this.#sets.get(key)?.values() ?? []) part.push(...count(set, endpoint, step))
  }

  /**
   * Updates the nodes' addresses, which `net:outside` excludes. Returns true if it now excludes an address that it did
   * not before.
   */
  #followNodes(removed: Part, added: Part): boolean {
    const before = this.#nodes
    const isUsed = this.#groups.some((group, at) => at >= GROUPS && at < OPEN_GROUP && group.length > 0)
    this.#nodes = isUsed ? publicNodeAddresses(this.clusterState) : NO_ADDRESSES
    if (this.#nodes === before) return false
    const gained = this.#nodes.difference(before)
    for (const address of this.#notOutside(gained)) added.push(address)
    for (const address of this.#notOutside(before.difference(this.#nodes))) removed.push(address)
    return gained.size > 0 && before !== NO_ADDRESSES
  }

  #notOutside(ips: Iterable<string>): SelectedAddress[] {
    return Array.from(ips, (ip) => ({ selector: OUTSIDE_SELECTOR, tag: this.#outsideTag, ip }))
  }

  /** Resolves the rules with these ids again. Returns true if a rule is gone or now means something else. */
  #followRules(ids: Set<string>, removed: Part, added: Part): boolean {
    const former: TaggedRule[] = []
    const changedGroups = new Set<number>()
    const texts = new Map<string, string>()
    const inputsOf = (side: string) =>
      texts.getOrInsertComputed(side, () =>
        side === OUTSIDE_SELECTOR
          ? subnetsNotOutside(this.clusterState, this.networkId).join()
          : servicesTextOf(this.clusterState, this.networkId, side),
      )
    let hasLostRule = false
    for (const id of ids) {
      const before = this.#rules.get(id)
      const record = this.#ownRecord(this.clusterState.records("rules").get(id))
      const open = id === OPEN_RULE ? this.#openPart() : undefined
      const inputs = open ? openPartText(open) : record && `${inputsOf(record.from)} ${inputsOf(record.to)}`
      if (before?.inputs === inputs) continue
      const resolved = open ? this.#resolveOpen(open, added) : record && this.#resolve(record, added)
      const group = record ? groupOf(record) : (before?.group ?? OPEN_GROUP)
      if (resolved && inputs) this.#rules.set(id, { inputs, group, resolved })
      else this.#rules.delete(id)
      former.push(...(before?.resolved ?? []))
      if (before && resolved && rulesText(before.resolved) === rulesText(resolved)) continue
      changedGroups.add(group)
      hasLostRule ||= before !== undefined
    }
    // Selectors are released last, so that a selector that stays keeps its tag, and no tag passes to another selector
    // within a batch.
    for (const selector of former.flatMap(selectorsOf)) this.#releaseSet(selector, removed)
    if (changedGroups.size > 0) this.#regroup(changedGroups)
    return hasLostRule
  }

  #resolve(record: RuleRecord, added: Part): TaggedRule[] {
    const tagged = (side: RuleSide): TaggedSide => {
      assert(side.kind !== "consul" && side.kind !== "name", "a network's table has no rule to net:consul or dns:")
      if (side.kind === "outside") return { kind: "outside", except: side.except, tag: this.#outsideTag }
      if (side.kind !== "endpoints") return side
      const { selector } = side
      const { text, tag } = this.#useSet(
        formatSelector(selector),
        selector,
        (each) => ruleSelects(selector, each),
        added,
      )
      return { kind: "endpoints", selector: text, tag }
    }
    return resolveForKernel(this.clusterState, record).map((each) => ({
      ...each,
      from: tagged(each.from),
      to: tagged(each.to),
    }))
  }

  #openPart(): OpenPart | null {
    const network = this.clusterState.networks.get(this.networkId)
    return network ? openPartOf(this.clusterState, network) : null
  }

  #resolveOpen(open: OpenPart, added: Part): TaggedRule[] {
    const { targets, subnets, routed } = open
    const selector = OPEN_SET + JSON.stringify(targets.map(formatSelector))
    const { tag } = this.#useSet(selector, { kind: "any" }, (each) => isOpenMember(open, each), added)
    return [{ from: { kind: "any" }, to: { kind: "open", selector, tag, subnets, routed }, ports: [] }]
  }

  /**
   * Rebuilds the changed groups of the network's rules. A group's rules are sorted by id, so that a restart computes
   * the same table.
   */
  #regroup(changed: ReadonlySet<number>): void {
    const ids = Map.groupBy(this.#rules.keys(), (id) => this.#rules.get(id)!.group)
    const rulesOf = (at: number) => (ids.get(at) ?? []).sort().flatMap((id) => this.#rules.get(id)!.resolved)
    this.#groups = this.#groups.map((group, at) => (changed.has(at) ? rulesOf(at) : group))
  }

  /** Returns the set of this text. A new set gets those endpoints of `candidates` for which `has` is true. */
  #useSet(text: string, candidates: Selector, has: SelectorSet["has"], added: Part): SelectorSet {
    const sets = this.#sets.getOrInsertComputed(keyOfSet(text), () => new Map())
    const set = sets.getOrInsertComputed(text, () => ({
      text,
      has,
      tag: this.#newTag(text),
      uses: 0,
      addresses: new Map(),
    }))
    if (set.uses++ > 0) return set
    for (const endpoint of ruleEndpoints(this.clusterState, this.networkId, candidates))
      added.push(...count(set, endpoint, 1))
    return set
  }

  /**
   * Allocates a selector's tag. The tag is a hash of the selector, so that a restart computes the same table, or the
   * next free number after a collision.
   */
  #newTag(selector: string): number {
    let tag = fnv1a(selector)
    while (this.#tags.has(tag)) tag = (tag + 1) >>> 0
    this.#tags.add(tag)
    return tag
  }

  #releaseSet(text: string, removed: Part): void {
    const key = keyOfSet(text)
    const sets = this.#sets.get(key)!
    const set = sets.get(text)!
    if (--set.uses > 0) return
    for (const address of selectedBy(set)) removed.push(address)
    this.#tags.delete(set.tag)
    sets.delete(text)
    if (sets.size === 0) this.#sets.delete(key)
  }

  #ownRecord<T extends { networkId: string }>(record: T | undefined): T | undefined {
    return record?.networkId === this.networkId ? record : undefined
  }
}

/**
 * Counts an endpoint's addresses up or down in a selector's set. Returns the addresses that have entered or left the
 * set.
 */
function count(set: SelectorSet, endpoint: EndpointRecord, step: 1 | -1): SelectedAddress[] {
  const { text, has, tag, addresses } = set
  return (has(endpoint) ? bareAddressesOf(endpoint) : []).flatMap((ip) => {
    const holders = (addresses.get(ip) ?? 0) + step
    if (holders > 0) addresses.set(ip, holders)
    else addresses.delete(ip)
    return holders === (step === 1 ? 1 : 0) ? { selector: text, tag, ip } : []
  })
}

function selectedBy({ text, tag, addresses }: SelectorSet): SelectedAddress[] {
  return Array.from(addresses.keys(), (ip) => ({ selector: text, tag, ip }))
}

function selectorsOf({ from, to }: TaggedRule): string[] {
  return [from, to].flatMap((side) => ("selector" in side ? side.selector : []))
}

function keyOfSet(text: string): string {
  return keyOf(text.startsWith(OPEN_SET) ? "any" : text)
}

function openPartText({ targets, routed }: OpenPart): string {
  return JSON.stringify([targets.map(formatSelector), routed])
}

function rulesText(rules: readonly TaggedRule[]): string {
  const sideText = (side: TaggedSide) => (side.kind === "addresses" ? formatSelector(side) : side)
  return JSON.stringify(rules.map((each) => ({ ...each, from: sideText(each.from), to: sideText(each.to) })))
}

/** Returns the number of a rule's group. The rule's id is a hash, so its first digits spread the rules evenly. */
function groupOf({ id, from, to }: RuleRecord): number {
  const hash = Number.parseInt(id.slice(0, 2), 16)
  const side = [from, to].indexOf(OUTSIDE_SELECTOR)
  return side < 0 ? hash % GROUPS : GROUPS + side * OUTSIDE_GROUPS + (hash % OUTSIDE_GROUPS)
}

function idsOf(records: Iterable<{ id: string }>): string[] {
  return Array.from(records, ({ id }) => id)
}
