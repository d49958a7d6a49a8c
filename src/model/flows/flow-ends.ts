/** The ends of a network's flows as rules see them: the selectors that name each, and the rule that allows a flow. */
import { bareIp, type Family, familyOf } from "../addresses/ip.ts"
import { aliasesOf } from "../aliases.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf } from "../endpoint.ts"
import { relayOf } from "../endpoint-kind.ts"
import { foldName } from "../name-rule.ts"
import { allows, type Connection, type ConnectionEnd, type ResolvedRule, resolveRule } from "../rules/resolve.ts"
import type { RuleSettings } from "../rules/settings.ts"
import { narrowestRule } from "../rules/verdict.ts"
import { selectEndpoints, selectorOf, selects } from "../services/members.ts"
import { isNameSelector, labelSelectorText, parseSelector } from "../services/selector.ts"
import type { ServiceRecord } from "../services/service.ts"
import { findPort } from "../services/settings.ts"
import { type FlowEnd, type SeenFlow, splitFlowEnd, type Traits } from "./flow.ts"

/** The lower is preferred: it also selects the replica that replaces a workload, but little else. */
const RANKS = { service: 0, alias: 1, name: 2, label: 3, address: 4 } as const
/** Docker and Podman give each container the beginning of its id as an alias. */
const CONTAINER_ID = /^[0-9a-f]{12,}$/

/** The ends that a selector stands for. */
export interface Group {
  /** One, except for a workload by its addresses of both families. */
  selectors: string[]
  rank: number
  /** The present ones; the removed ones if none is present. */
  ends: ReadonlySet<FlowEnd>
  service?: ServiceRecord | undefined
}

export class FlowEnds {
  readonly #traits = new Map<FlowEnd, Traits>()
  /** The addresses that a workload or a service has now. */
  readonly #owned = new Set<string>()
  /** The keys that containers have; null without containers. They may have others, which are stored once a rule names them. */
  readonly #containerLabels: Set<string> | null
  readonly #groups = new Map<string, Group>()
  readonly #groupsOfEnd = new Map<FlowEnd, Group[]>()

  /** The catalog must have the endpoints of the network. */
  constructor(
    private readonly catalog: Catalog,
    private readonly networkId: string,
    private readonly removed: readonly Traits[],
  ) {
    const present = [...catalog.endpointsOf(networkId)]
    for (const traits of [...removed, ...present]) this.#traits.set(`workload ${traits.workload}`, traits)
    for (const address of present.flatMap(addressesOf)) this.#owned.add(bareIp(address))
    for (const { vips } of catalog.servicesOf(networkId)) for (const vip of vips) this.#owned.add(vip)
    const containers = present.filter((each) => each.owner && relayOf(each) === null)
    const keys = containers.flatMap(({ labels = {} }) => Object.keys(labels))
    this.#containerLabels = containers.length > 0 ? new Set(keys) : null
  }

  /** Best first. Empty for a removed service, and for an address that has got an owner since. */
  groupsOf(end: FlowEnd): Group[] {
    return this.#groupsOfEnd.getOrInsertComputed(end, () => {
      const [kind, name] = splitFlowEnd(end)
      const alone = { selectors: [foldName(name)], rank: RANKS.name, ends: new Set([end]) }
      if (kind === "address") return this.#owned.has(name) ? [] : [alone]
      if (kind === "workload") return this.#groupsOfWorkload(end, name)
      const service = this.catalog.serviceNamed(this.networkId, name)
      return service
        ? [{ ...alone, selectors: isNameSelector(name) ? alone.selectors : [service.vips[0]!], service }]
        : []
    })
  }

  #groupsOfWorkload(end: FlowEnd, workload: string): Group[] {
    const { catalog, networkId } = this
    const traits = this.#traits.get(end) ?? { workload, ip: null }
    const isMember = (service: ServiceRecord) => {
      const selector = selectorOf(catalog, service)
      return (selector.kind === "name" || selector.kind === "label") && selects(selector, traits)
    }
    const names = (all: string[]) =>
      all.filter((name) => isNameSelector(name) && !catalog.serviceNamed(networkId, name))
    const texts = {
      service: [...catalog.servicesOf(networkId)]
        .filter(isMember)
        .map(({ name }) => name)
        .filter(isNameSelector),
      alias: names(aliasesOf(traits).filter((alias) => !CONTAINER_ID.test(alias))),
      name: names([workload]),
      label: Object.entries(traits.labels ?? {})
        .filter(([key]) => this.#containerLabels?.has(key) ?? true)
        .map(([key, value]) => labelSelectorText(key, value)),
    }
    const groups = (["service", "alias", "name", "label"] as const).flatMap((kind) =>
      texts[kind]
        .sort((a, b) => a.length - b.length || (a < b ? -1 : 1))
        .map((text) => this.#group(kind === "label" ? text : foldName(text), RANKS[kind], end)),
    )
    const addresses = this.removed.includes(traits) ? [] : addressesOf(traits).map(bareIp)
    if (addresses.length > 0) groups.push({ selectors: addresses, rank: RANKS.address, ends: new Set([end]) })
    // A container has many labels, most of which select the same.
    const isSame = (a: Group, b: Group) => !a.service && a.ends.size === b.ends.size && a.ends.isSubsetOf(b.ends)
    return groups.filter((group, at) => !groups.slice(0, at).some((better) => isSame(better, group)))
  }

  #group(text: string, rank: number, first: FlowEnd): Group {
    return this.#groups.getOrInsertComputed(text, () => {
      const service = this.catalog.serviceNamed(this.networkId, text)
      const selector = service ? selectorOf(this.catalog, service) : parseSelector(text)
      const present = selectEndpoints(this.catalog, this.networkId, selector)
      const members = present.length > 0 ? present : this.removed.filter((traits) => selects(selector, traits))
      const ends = new Set(members.map(({ workload }): FlowEnd => `workload ${workload}`))
      return { selectors: [text], rank, ends: ends.size > 0 ? ends : new Set([first]), service }
    })
  }

  /** Returns a function that finds one of the rules by which a flow passes. A flow to a service may need several. */
  judge<R extends RuleSettings>(rules: readonly R[]): (flow: SeenFlow) => R | undefined {
    const { catalog, networkId } = this
    const resolved = rules.map((rule) => ({ rule, ...resolveRule(catalog, { ...rule, networkId }) }))
    return (flow) => {
      const found = [...flow.families].map((family) => this.#allowing(resolved, flow, family))
      return found.includes(undefined) ? undefined : found[0]?.rule
    }
  }

  #allowing<R extends ResolvedRule & { rule: RuleSettings }>(rules: R[], flow: SeenFlow, family: Family) {
    const { connection, service } = this.#translated(flow, family)
    if (!service) return rules.find((each) => allows(each, connection))
    // Also while the service has no member.
    const isForAll = ({ rule }: R) => ["any", foldName(service.name), ...service.vips].includes(rule.to)
    let found = rules.find((each) => isForAll(each) && allows({ ...each, to: { kind: "any" } }, connection))
    for (const to of found ? [] : this.#members(service, family)) {
      found = rules.find((each) => allows(each, { ...connection, to }))
      if (!found) break
    }
    return found
  }

  /** True for a ping of a service, or a port that it does not have. No rule would let that reach a member. */
  leadsNowhere(flow: SeenFlow): boolean {
    const isToService = splitFlowEnd(flow.to)[0] === "service" && this.groupsOf(flow.to).length > 0
    return isToService && !this.#translated(flow, 4).service
  }

  /** The rule that `ovl trace` would name; two if it needs the addresses of both families. Empty if none can be told. */
  narrowestRules(flow: SeenFlow): RuleSettings[] {
    if (!flow.port && flow.protocol !== "icmp") return []
    const rules = [...flow.families].flatMap((family) => {
      const { connection, service } = this.#translated(flow, family)
      const [to] = service ? this.#members(service, family) : [connection.to]
      if (!to || this.groupsOf(flow.from).length === 0 || this.groupsOf(flow.to).length === 0) return []
      const called = service && { name: service.name, port: flow.port! }
      const rule = narrowestRule(this.catalog, this.networkId, { ...connection, to }, called)
      return [rule.from, rule.to].includes(UNKNOWN_ADDRESS[family]) ? [] : [rule]
    })
    return JSON.stringify(rules[0]) === JSON.stringify(rules[1]) ? rules.slice(0, 1) : rules
  }

  /** With `service`, the connection has the target port, and leads to any of the members. */
  #translated(flow: SeenFlow, family: Family): { connection: Connection; service?: ServiceRecord } {
    // Only a rule without ports allows another protocol, and no range has the port 0.
    const protocol = flow.protocol === "icmp" || flow.protocol === "udp" ? flow.protocol : "tcp"
    const [[kind, name], port] = [splitFlowEnd(flow.to), flow.port ?? 0]
    const ends = { from: this.#connectionEnd(flow.from, family), to: this.#connectionEnd(flow.to, family) }
    const service = kind === "service" ? this.catalog.serviceNamed(this.networkId, name) : undefined
    const target = service && protocol !== "icmp" ? findPort(service, { protocol, port })?.target : undefined
    const connection = { ...ends, protocol, port: target ?? port } as const
    return target === undefined ? { connection } : { connection, service }
  }

  #members(service: ServiceRecord, family: Family): ConnectionEnd[] {
    const members = selectEndpoints(this.catalog, this.networkId, selectorOf(this.catalog, service))
    return members.map(({ workload }) => this.#connectionEnd(`workload ${workload}`, family))
  }

  #connectionEnd(end: FlowEnd, family: Family): ConnectionEnd {
    const [kind, name] = splitFlowEnd(end)
    if (kind === "address") return { address: name }
    const endpoint = kind === "workload" ? (this.#traits.get(end) ?? { workload: name, ip: null }) : undefined
    const address = endpoint && addressesOf(endpoint).find((each) => familyOf(each) === family)
    return { address: bareIp(address ?? UNKNOWN_ADDRESS[family]), endpoint }
  }
}

const UNKNOWN_ADDRESS = { 4: "0.0.0.0", 6: "::" } as const
