/** The ends of a network's flows as rules see them: the selectors that name each, and the rule that allows a flow. */
import { bareIp, type Family, familyOf, parseIp, parseSubnet, whyNotAssignable } from "../addresses/ip.ts"
import { aliasesOf } from "../endpoints/aliases.ts"
import type { ClusterState } from "../cluster-state.ts"
import { addressesOf, bareAddressesOf } from "../endpoints/endpoint.ts"
import { namespaceProgramOf } from "../endpoints/endpoint-kind.ts"
import { identityOf, needsIdentity, presumedIdentityOf, programOf } from "../endpoints/lasting-identity.ts"
import {
  isGenerated,
  isNamingLabel,
  isSettingLabel,
  namingRankOf,
  ownNameOf,
  prefixOf,
  stemOf,
} from "../endpoints/workload-names.ts"
import { foldName } from "../name-rule.ts"
import {
  allows,
  type Connection,
  type ConnectionEnd,
  CONSUL_END,
  type ResolvedRule,
  resolveRule,
} from "../rules/resolve.ts"
import { selectorOfName } from "../rules/dns-selector.ts"
import { keyOfSide } from "../rules/rules-by-target.ts"
import type { RuleSettings } from "../rules/settings.ts"
import { narrowestRule } from "../rules/verdict.ts"
import { ruleEndpoints, ruleKeysOf, ruleSelects } from "../rules/selection.ts"
import { selectedEndpoints, selectorOf } from "../services/members.ts"
import { keyOf } from "../services/tracker.ts"
import { isUpgraded } from "../versions.ts"
import { DNS_PREFIX, formatSelector, isNameSelector, labelSelectorText, parseSelector } from "../services/selector.ts"
import type { ServiceRecord } from "../services/service.ts"
import { findPort } from "../services/settings.ts"
import { connectionOf } from "./egress-flow.ts"
import { CONSUL_FLOW_END, type FlowEnd, type SeenFlow, splitFlowEnd, type Traits } from "./flow.ts"

/**
 * The rank of each kind of selector. A lower rank is preferred: such a selector also matches the replica that replaces
 * a workload, but little else. A `sharedLabel` is one that other programs may have too, so only peers get rules by it.
 */
export const RANKS = { service: 0, alias: 1, name: 2, label: 3, changingName: 4, address: 5, sharedLabel: 6 } as const
/** This many removed workloads whose names differ only in the last word seem to be runs of one job. */
const SERIES_MIN = 3

/** A selector for a rule, with the clients and servers of flows (workloads, services or addresses) that it selects. */
export interface Group {
  /** The selector's text. There are two only for a workload that is selected by its addresses of both families. */
  selectors: string[]
  rank: number
  /** The selected ends that exist now or, if there are none, the selected ends that were removed. */
  ends: ReadonlySet<FlowEnd>
  service?: ServiceRecord | undefined
  /** Set for a lasting identity whose workloads count as one, since no narrower selector would outlast a deployment. */
  isUnit?: true
}

/** A rule that judges flows. `at` is its place in the list of rules. */
type Judged<R> = ResolvedRule & { rule: R; at: number }

export class FlowEnds {
  readonly #traits = new Map<FlowEnd, Traits>()
  /** The workloads that are on the network, or are stopped and will be on it again. */
  readonly #existing: Set<string>
  readonly #present: ReadonlySet<Traits>
  /** The workload or service that has an address now, by that address. */
  readonly #owned = new Map<string, FlowEnd>()
  /**
   * The label keys that the network's containers have in the store; null without containers. A container may have
   * further labels, which are stored once a rule names them.
   */
  readonly #containerLabels: Set<string> | null
  /** The removed workloads by each of their `ruleKeysOf`. A job that runs every minute leaves thousands. */
  readonly #removedByKey = new Map<string, Traits[]>()
  readonly #removedByPrefix: Map<string, Traits[]>
  readonly #units = new Map<string, Group | null>()
  readonly #isCurrent = new Map<Group, boolean>()
  /** A number for each group that is equal for groups with the same ends. */
  readonly #contentIds = new Map<Group | string, number>()
  readonly #groups = new Map<string, Group>()
  readonly #groupsOfEnd = new Map<FlowEnd, Group[]>()
  readonly #rolesOfEnd = new Map<FlowEnd, Group[]>()
  readonly #keysOfEnd = new Map<FlowEnd, string[]>()
  /** The names of the services that select by a name or a label, by the text of that selector. */
  readonly #servicesBySelector = new Map<string, string[]>()
  /** The members of each service, by its id and an address family. */
  readonly #membersOfService = new Map<string, ConnectionEnd[]>()

  /** `clusterState` must have the endpoints of the network. `removed` also has the workloads that are only `stopped`. */
  constructor(
    private readonly clusterState: ClusterState,
    private readonly networkId: string,
    removed: readonly Traits[],
    stopped: Iterable<string> = [],
  ) {
    const present = [...clusterState.endpointsOf(networkId)]
    this.#existing = new Set([...present.map(({ workload }) => workload), ...stopped])
    const knowsIdentities = isUpgraded(clusterState.nodes.values())
    for (const given of removed) {
      const identity = knowsIdentities && !given.identity && presumedIdentityOf(given)
      const traits = identity ? { ...given, identity } : given
      this.#traits.set(`workload ${traits.workload}`, traits)
      for (const key of new Set(ruleKeysOf(traits))) this.#removedByKey.getOrInsert(key, []).push(traits)
    }
    for (const traits of present) this.#traits.set(`workload ${traits.workload}`, traits)
    this.#present = new Set(present)
    this.#removedByPrefix = Map.groupBy(removed, prefixOf)
    for (const each of present)
      for (const ip of addressesOf(each)) this.#owned.set(bareIp(ip), `workload ${each.workload}`)
    for (const service of clusterState.servicesOf(networkId)) {
      for (const vip of service.vips) this.#owned.set(vip, `service ${service.name}`)
      const selector = selectorOf(clusterState, service)
      if (selector.kind === "name" || selector.kind === "label")
        this.#servicesBySelector.getOrInsert(formatSelector(selector), []).push(service.name)
    }
    const containers = present.filter((each) => each.owner && namespaceProgramOf(each) === null)
    const keys = containers.flatMap(({ labels = {} }) => Object.keys(labels))
    this.#containerLabels = containers.length > 0 ? new Set(keys) : null
  }

  /** Returns the selectors for an end, best first; none for a removed service or an address that is meant for a workload. */
  groupsOf(end: FlowEnd): Group[] {
    return this.#groupsOfEnd.getOrInsertComputed(end, () => {
      const [kind, name] = splitFlowEnd(end)
      const alone = { selectors: [foldName(name)], rank: RANKS.name, ends: new Set([end]) }
      if (end === CONSUL_FLOW_END) return [alone]
      if (kind === "name") return selectorOfName(name.slice(DNS_PREFIX.length)) ? [alone] : []
      if (kind === "address") return this.#owned.has(name) || this.#isAssignable(name) ? [] : [alone]
      if (kind === "workload") return this.#withoutRepetitions(this.#groupsOfWorkload(end))
      const service = this.clusterState.serviceNamed(this.networkId, name)
      return service
        ? [{ ...alone, selectors: isNameSelector(name) ? alone.selectors : [service.vips[0]!], service }]
        : []
    })
  }

  /** Returns those selectors for an end that select more than removed workloads. */
  currentGroupsOf(end: FlowEnd): Group[] {
    const isCurrent = ({ ends }: Group) => ends.values().some((each) => !this.isRemoved(each))
    // A one-off container is removed after each use, and its service runs it again.
    const isOneOff = this.traitsOf(end).identity?.isOneOff
    return this.groupsOf(end).filter(
      (group) => (isOneOff && group.isUnit) || this.#isCurrent.getOrInsertComputed(group, isCurrent),
    )
  }

  /**
   * Returns the selectors that also name an end's replicas and successors, best first. Such a selector may name workloads
   * that have made no recorded connection.
   */
  rolesOf(end: FlowEnd): Group[] {
    return this.#rolesOfEnd.getOrInsertComputed(end, () => {
      if (splitFlowEnd(end)[0] !== "workload") return this.groupsOf(end)
      const stem = `-${foldName(stemOf(this.traitsOf(end)))}`
      // A job without `--name` would get a rule for each of its past runs, so a generated name ends with its workload.
      const worstRank = this.isRemoved(end) ? RANKS.label : RANKS.changingName
      const lasting = this.#groupsOfWorkload(end).filter(({ rank }) => rank <= worstRank)
      // Compose names a container after its service, whereas a further alias may be shared by several services.
      const namesakes = lasting.filter(({ rank, selectors }) => rank < RANKS.name && stem.endsWith(`-${selectors[0]}`))
      const plural = lasting.filter(({ ends }) => ends.size > 1)
      const bySize = (a: Group, b: Group) => a.ends.size - b.ends.size
      const unit = this.#unitOf(end) ?? (this.mayBeRun(end) ? this.#identityGroup(end) : null)
      return [...(unit ? [unit] : []), ...namesakes.sort(bySize), ...plural.sort(bySize), ...lasting]
    })
  }

  /** Whether a suggested selector is an address or a `NAME.NODE`, which another container may get. */
  isChanging(selector: string): boolean {
    return (
      this.#owned.has(selector) || (this.#groups.get(selector)?.rank === RANKS.changingName && !isGenerated(selector))
    )
  }

  /** Whether the end is a removed workload whose name may have been that of a single run, such as `build-41`. */
  mayBeRun(end: FlowEnd): boolean {
    if (!this.isRemoved(end)) return false
    const traits = this.traitsOf(end)
    const series = this.#removedByPrefix.get(prefixOf(traits)) ?? []
    return needsIdentity(traits) || !!traits.job || /\d$/.test(ownNameOf(traits)) || series.length >= SERIES_MIN
  }

  /** Whether the next container of the end may have another name, and has no identity that a rule could name. */
  lacksIdentity(end: FlowEnd): boolean {
    if (splitFlowEnd(end)[0] !== "workload" || !(needsIdentity(this.traitsOf(end)) || this.mayBeRun(end))) return false
    const [role] = this.rolesOf(end)
    return !role || role.rank === RANKS.name || role.rank === RANKS.changingName
  }

  /** Returns what selectors read of a workload. */
  traitsOf(end: FlowEnd): Traits {
    return this.#traits.get(end) ?? { workload: splitFlowEnd(end)[1], ip: null }
  }

  /** Returns the workload or service that has an address now, and for any other end that end itself. */
  ownerOf(end: FlowEnd): FlowEnd {
    return this.#owned.get(splitFlowEnd(end)[1]) ?? end
  }

  isRemoved(end: FlowEnd): boolean {
    const [kind, name] = splitFlowEnd(end)
    return kind === "workload" && !this.#existing.has(name)
  }

  /** Returns the members of a service, and for any other end that end itself. */
  workloadsOf(end: FlowEnd): ReadonlySet<FlowEnd> {
    const [kind, name] = splitFlowEnd(end)
    const isService = kind === "service" && this.clusterState.serviceNamed(this.networkId, name)
    return isService ? this.#group(foldName(name), RANKS.service, end).ends : new Set([end])
  }

  /** Whether ovl may give the address to any next workload, so that a rule for it would favour a stranger. */
  #isAssignable(address: string): boolean {
    const { subnets = [], routers, allowSpoof } = this.clusterState.networks.get(this.networkId) ?? {}
    const isOf = ({ subnet }: { subnet: string }) => !whyNotAssignable(parseSubnet(subnet), parseIp(address)!)
    return !routers && !allowSpoof && subnets.some(isOf)
  }

  #groupsOfWorkload(end: FlowEnd): Group[] {
    const { clusterState, networkId } = this
    const traits = this.traitsOf(end)
    const ownName = ownNameOf(traits)
    // The order of their starts decides which of two containers with one name is `NAME.NODE`.
    const isChanging = isGenerated(ownName) || ownName !== traits.workload
    const isPastRun = isGenerated(ownName) && !this.#present.has(traits)
    const unit = this.#unitOf(end)
    // Other projects on the network may have a service of the same name.
    const isOfUnit = (alias: string) => unit !== null && traits.identity?.aliases?.includes(alias)
    const names = (all: string[]) =>
      all.filter((name) => isNameSelector(name) && !clusterState.serviceNamed(networkId, name))
    const isStored = (key: string) => namingRankOf(key) >= 0 || (this.#containerLabels?.has(key) ?? true)
    const texts = {
      service: [...new Set(ruleKeysOf(traits))]
        .flatMap((key) => this.#servicesBySelector.get(key) ?? [])
        .filter(isNameSelector),
      alias: names(aliasesOf(traits).filter((alias) => !isGenerated(alias) && alias !== ownName && !isOfUnit(alias))),
      name: names(unit || isGenerated(ownName) ? [] : [ownName]),
      label: Object.entries(traits.labels ?? {})
        .filter(([key, value]) => !isSettingLabel(key) && isStored(key) && !isGenerated(value))
        .map(([key, value]) => labelSelectorText(key, value)),
      changingName: names(isChanging && !unit && !isPastRun ? [traits.workload] : []),
    }
    const groups = (["service", "alias", "name", "label", "changingName"] as const).flatMap((kind) =>
      texts[kind]
        .sort((a, b) => a.length - b.length || (a < b ? -1 : 1))
        .map((text) => this.#group(kind === "label" ? text : foldName(text), RANKS[kind], end)),
    )
    // Another workload may get the address, so it stands only for a workload whose names all mean something else.
    const hasName = unit || [texts.alias, texts.name, texts.changingName].some(({ length }) => length > 0)
    const addresses = hasName || !this.#present.has(traits) ? [] : bareAddressesOf(traits)
    if (addresses.length > 0) groups.push({ selectors: addresses, rank: RANKS.address, ends: new Set([end]) })
    return [...(unit ? [unit] : []), ...groups.sort((a, b) => a.rank - b.rank)]
  }

  /** Returns the group that stands for a workload whose name would not do in a rule, if there is such a group. */
  #unitOf(end: FlowEnd): Group | null {
    const traits = this.traitsOf(end)
    if (needsIdentity(traits)) return this.#identityGroup(end)
    // Containers of several hosts that have one name and data of their own are no replicas.
    const [ofHost] = traits.identity?.aliases ?? []
    const name = foldName(ownNameOf(traits))
    if (!ofHost || !isNameSelector(name)) return null
    const namesakes = [...this.#selected(name), ...(this.#removedByKey.get(name) ?? [])]
    const isContested = namesakes.some(({ identity }) =>
      identity?.aliases?.some((alias) => alias !== ofHost && foldName(alias).startsWith(`${name}.`)),
    )
    return isContested ? this.#unit(foldName(ofHost), end, () => true) : null
  }

  /** Returns the group of a workload's identity, unless that selector also selects workloads of another kind. */
  #identityGroup(end: FlowEnd): Group | null {
    const traits = this.traitsOf(end)
    const identity = identityOf(traits)
    if (identity === null) return null
    return this.#unit(identity, end, (members) => {
      const programs = new Set(members.map(members.every(needsIdentity) ? programOf : prefixOf))
      return programs.size <= 1 && members.every((each) => identityOf(each) === identity)
    })
  }

  #unit(text: string, first: FlowEnd, isOneKind: (members: Traits[]) => boolean): Group | null {
    return this.#units.getOrInsertComputed(text, () => {
      if (!text.startsWith("label:") && this.clusterState.serviceNamed(this.networkId, text)) return null
      if (!isOneKind([...this.#selected(text), ...(this.#removedByKey.get(text) ?? [])])) return null
      return { selectors: [text], rank: RANKS.alias, ends: this.#group(text, RANKS.alias, first).ends, isUnit: true }
    })
  }

  #selected(text: string): Traits[] {
    return ruleEndpoints(this.clusterState, this.networkId, parseSelector(text))
  }

  #group(text: string, rank: number, first: FlowEnd): Group {
    return this.#groups.getOrInsertComputed(text, () => {
      const service = this.clusterState.serviceNamed(this.networkId, text)
      const selector = service ? selectorOf(this.clusterState, service) : parseSelector(text)
      const present = this.#selected(formatSelector(selector))
      const candidates = this.#removedByKey.get(keyOf(formatSelector(selector))) ?? []
      const former = candidates.filter((traits) => ruleSelects(selector, traits))
      const members = present.length > 0 ? present : former
      const ends = new Set(members.map(({ workload }): FlowEnd => `workload ${workload}`))
      const isShared = !service && selector.kind === "label" && !isNamingLabel(selector.key, [...present, ...former])
      return {
        selectors: [text],
        rank: isShared ? RANKS.sharedLabel : rank,
        ends: ends.size > 0 ? ends : new Set([first]),
        service,
      }
    })
  }

  /** Drops each group that has the ends of a better one. Most of a container's many labels select the same workloads. */
  #withoutRepetitions(groups: readonly Group[]): Group[] {
    const ids = this.#contentIds
    const idOf = (group: Group) =>
      ids.getOrInsertComputed(group, () => ids.getOrInsert([...group.ends].sort().join(), ids.size))
    const isSame = (a: Group, b: Group) => !a.service && idOf(a) === idOf(b)
    return groups.filter((group, at) => !groups.slice(0, at).some((better) => isSame(better, group)))
  }

  /** Returns a function that finds one of the rules by which a flow passes. A flow to a service may need several. */
  judge<R extends RuleSettings>(rules: readonly R[]): (flow: SeenFlow) => R | undefined {
    const { clusterState, networkId } = this
    // A suggestion may have thousands of rules for one client, or for one server.
    const byClient = new Map<string, Map<string, Judged<R>[]>>()
    for (const [at, rule] of rules.entries()) {
      const judged = { rule, at, ...resolveRule(clusterState, { ...rule, networkId }) }
      byClient.getOrInsert(keyOfSide(judged.from), new Map()).getOrInsert(keyOfSide(judged.to), []).push(judged)
    }
    return (flow) => {
      const own = this.#keysOf(flow.from).flatMap((key) => byClient.get(key) ?? [])
      const rulesTo = (keys: string[]) =>
        own.flatMap((byServer) => keys.flatMap((key) => byServer.get(key) ?? [])).sort((a, b) => a.at - b.at)
      const found = [...flow.families].map((family) => this.#allowing(rulesTo, flow, family))
      return found.includes(undefined) ? undefined : found[0]?.rule
    }
  }

  /** Returns `keyOfSide` of each side of a rule that may select the end. The traits of an address have it as their name. */
  #keysOf(end: FlowEnd): string[] {
    return this.#keysOfEnd.getOrInsertComputed(end, () => {
      const traits = this.traitsOf(end)
      return ["outside", "consul", ...ruleKeysOf(traits), ...bareAddressesOf(traits)]
    })
  }

  #allowing<R extends RuleSettings>(rulesTo: (keys: string[]) => Judged<R>[], flow: SeenFlow, family: Family) {
    const { connection, service } = this.#translated(flow, family)
    if (!service) return rulesTo(this.#keysOf(flow.to)).find((each) => allows(each, connection))
    // A rule for the whole service allows the flow even while the service has no member.
    const selector = selectorOf(this.clusterState, service)
    const ofAll = rulesTo([keyOf("any"), keyOfSide({ kind: "endpoints", selector })])
    const isForAll = ({ rule }: Judged<R>) => ["any", foldName(service.name), ...service.vips].includes(rule.to)
    let found = ofAll.find((each) => isForAll(each) && allows({ ...each, to: { kind: "any" } }, connection))
    for (const to of found ? [] : this.#members(service, family)) {
      const rules = rulesTo(this.#keysOf(`workload ${to.endpoint!.workload}`))
      found = rules.find((each) => allows(each, { ...connection, to }))
      if (!found) break
    }
    return found
  }

  /** Whether the flow leads to an end that passes the test. A flow to a service leads to each of its members. */
  leadsTo(flow: SeenFlow, test: (to: ConnectionEnd) => boolean): boolean {
    return flow.families.values().some((family) => {
      const { connection, service } = this.#translated(flow, family)
      const members = service ? this.#members(service, family) : []
      return members.length > 0 ? members.some(test) : test(connection.to)
    })
  }

  /**
   * Returns true for a flow that no rule would let reach a workload: it pings a service, calls a port that the service
   * lacks, or calls an address while no workload has it, as while its workload is stopped.
   */
  leadsNowhere(flow: SeenFlow): boolean {
    if (flow.to === CONSUL_FLOW_END) return false
    const [kind, name] = splitFlowEnd(flow.to)
    if (kind === "address") return this.#isAssignable(name)
    const isToService = kind === "service" && this.groupsOf(flow.to).length > 0
    return isToService && !this.#translated(flow, 4).service
  }

  /**
   * Returns the rule that `ovl trace` would suggest for the flow, or two rules if it needs the addresses of both
   * families. The result is empty if no rule can be determined.
   */
  narrowestRules(flow: SeenFlow): RuleSettings[] {
    if (!flow.port && flow.protocol !== "icmp") return []
    const rules = [...flow.families].flatMap((family) => {
      const { connection, service } = this.#translated(flow, family)
      const [to] = service ? this.#members(service, family) : [connection.to]
      if (!to || this.groupsOf(flow.from).length === 0 || this.groupsOf(flow.to).length === 0) return []
      const called = service && { name: service.name, port: flow.port! }
      const rule = narrowestRule(this.clusterState, this.networkId, { ...connection, to }, called)
      return [rule.from, rule.to].includes(UNKNOWN_ADDRESS[family]) ? [] : [rule]
    })
    return JSON.stringify(rules[0]) === JSON.stringify(rules[1]) ? rules.slice(0, 1) : rules
  }

  /**
   * Converts a flow into a connection. If the result has `service`, the connection has the service's target port and
   * may lead to any member.
   */
  #translated(flow: SeenFlow, family: Family): { connection: Connection; service?: ServiceRecord } {
    // Any other protocol is treated as TCP port 0: no range has that port, so only a rule without ports allows it.
    const { protocol, port } = connectionOf(flow)
    const [kind, name] = splitFlowEnd(flow.to)
    const ends = { from: this.#connectionEnd(flow.from, family), to: this.#connectionEnd(flow.to, family) }
    const service = kind === "service" ? this.clusterState.serviceNamed(this.networkId, name) : undefined
    const target = service && protocol !== "icmp" ? findPort(service, { protocol, port })?.target : undefined
    const connection = { ...ends, protocol, port: target ?? port } as const
    return target === undefined ? { connection } : { connection, service }
  }

  #members(service: ServiceRecord, family: Family): ConnectionEnd[] {
    return this.#membersOfService.getOrInsertComputed(`${service.id} ${family}`, () =>
      selectedEndpoints(this.clusterState, service).map(({ workload }) =>
        this.#connectionEnd(`workload ${workload}`, family),
      ),
    )
  }

  #connectionEnd(end: FlowEnd, family: Family): ConnectionEnd {
    if (end === CONSUL_FLOW_END) return CONSUL_END
    const [kind, name] = splitFlowEnd(end)
    if (kind === "address") return { address: name }
    const endpoint = kind === "workload" ? this.traitsOf(end) : undefined
    const address = endpoint && addressesOf(endpoint).find((each) => familyOf(each) === family)
    return { address: bareIp(address ?? UNKNOWN_ADDRESS[family]), endpoint }
  }
}

const UNKNOWN_ADDRESS = { 4: "0.0.0.0", 6: "::" } as const
