/** Keeps the local workloads whose egress is closed or recorded. An attach or a removal costs the same with any number. */
import { bareIp, formatSubnet } from "../model/addresses/ip.ts"
import type { Change, ChangeBatch, ClusterState } from "../model/cluster-state.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import { EGRESS_BRIDGE_NAME } from "../model/kernel/dataplane.ts"
import type { EdgeClient, EdgeContainer, EdgeRule, EdgeSource } from "../model/kernel/edge.ts"
import { recordsEgress } from "../model/networks/network.ts"
import { NOT_PUBLIC } from "../model/nodes/node-addresses.ts"
import {
  type EgressPolicy,
  type EgressRule,
  egressPolicy,
  egressRulesOf,
  isExemptFromEgressRules,
} from "../model/rules/egress.ts"
import { publicNodeAddresses } from "../model/rules/outside.ts"
import { formatSelector } from "../model/services/selector.ts"

/** The endpoints that share a way out of this node. A change replaces the object. */
export interface EdgeWorkload {
  /** The id lasts through renames, connects and disconnects, but not beyond this process. */
  id: string
  endpoints: readonly EndpointRecord[]
  policy: EgressPolicy
  /** The workload's addresses. Those on the egress bridge have the id of the endpoint that owns the port. */
  sources: readonly (EdgeSource & { endpointId?: string })[]
}

export interface WorkloadChange {
  id: string
  before: EdgeWorkload | undefined
  after: EdgeWorkload | undefined
}

export class EdgeWorkloads {
  readonly byId = new Map<string, EdgeWorkload>()
  readonly byEndpoint = new Map<string, EdgeWorkload>()
  readonly #containers = new Map<string, EdgeContainer>()
  readonly #containerOfEndpoint = new Map<string, EdgeContainer>()
  /** The resolved egress rules of networks, by the network's id. */
  readonly #rules = new Map<string, readonly EgressRule[]>()
  /** The last result for each rule. An unchanged rule stays the same object, which makes workloads cheap to compare. */
  readonly #resolved = new WeakMap<EgressRule["record"], EgressRule>()
  #nodes: ReadonlySet<string> = new Set()
  #lastId = 0

  /** `ipv6OnlyAddress` returns the address of an egress port that is not in the endpoint's record. */
  constructor(
    private readonly clusterState: ClusterState,
    private readonly nodeId: string,
    private readonly ipv6OnlyAddress: (endpointId: string) => string | null,
  ) {}

  /** The bridges of other programs on which containers have addresses. */
  get containerBridges(): Set<string> {
    return new Set(this.#containers.values().flatMap(({ addresses }) => addresses.map(({ bridge }) => bridge)))
  }

  /** Returns an endpoint's addresses on the egress bridge. */
  addressesOf({ id, egress }: EndpointRecord): string[] {
    const addresses = egress ? [egress.ip, egress.ip6] : [this.ipv6OnlyAddress(id)]
    return addresses.flatMap((address) => (address ? bareIp(address) : []))
  }

  /** Follows a batch that the cluster state has applied. */
  apply({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): WorkloadChange[] {
    if (snapshot) return this.updateAll()
    const { byNetwork } = this.clusterState.indexOfNode(this.nodeId)
    const concernsAll = changes.some(({ type, id, value }) => {
      if (type === "network") return byNetwork.count(id) > 0 || this.#rules.has(id)
      if (type === "node")
        return this.#rules.size > 0 && !isSameSet(this.#nodes, publicNodeAddresses(this.clusterState))
      if (type !== "rule" && type !== "service" && type !== "route") return false
      return value === null || this.#rules.has(value.networkId)
    })
    if (concernsAll) return this.updateAll()
    return this.update(changes.flatMap(({ type, id }) => (type === "endpoint" ? id : [])))
  }

  updateAll(): WorkloadChange[] {
    const { byNetwork } = this.clusterState.indexOfNode(this.nodeId)
    const networks = [...byNetwork.keys()].flatMap((id) => this.clusterState.networks.get(id) ?? [])
    const endpoints = networks.filter(recordsEgress).flatMap(({ id }) => [...byNetwork.get(id)])
    this.#rules.clear()
    return this.update([...this.byEndpoint.keys(), ...endpoints.map(({ id }) => id)])
  }

  setContainer(key: string, wanted: EdgeContainer | null): WorkloadChange[] {
    const former = this.#containers.get(key)
    if (isSameJson(former ?? null, wanted)) return []
    for (const id of former?.endpointIds ?? [])
      if (this.#containerOfEndpoint.get(id) === former) this.#containerOfEndpoint.delete(id)
    this.#containers.delete(key)
    const displaced = wanted ? this.#takeAddresses(wanted) : []
    const container = wanted && { ...wanted }
    if (container) {
      this.#containers.set(key, container)
      for (const id of container.endpointIds) this.#containerOfEndpoint.set(id, container)
    }
    return this.update([...displaced, former, container].flatMap((each) => each?.endpointIds ?? []))
  }

  /** Takes a container's addresses from the containers that had them before, and returns those containers. */
  #takeAddresses({ addresses }: EdgeContainer): EdgeContainer[] {
    const isTaken = (source: EdgeSource) =>
      addresses.some(({ bridge, address }) => address === source.address && bridge === source.bridge)
    const displaced = [...this.#containers.values()].filter((each) => each.addresses.some(isTaken))
    for (const each of displaced) each.addresses = each.addresses.filter((source) => !isTaken(source))
    return displaced
  }

  /** Computes the workloads of these endpoints again, and returns those that have changed. */
  update(endpointIds: readonly string[]): WorkloadChange[] {
    const { former, groups } = this.#regroup(endpointIds)
    const changes: WorkloadChange[] = []
    for (const endpoints of groups) {
      const policy = egressPolicy(this.clusterState, endpoints, (id) => this.#rulesOf(id))
      if (!policy.isRecorded) continue
      const before = endpoints.map(({ id }) => this.byEndpoint.get(id)).find((each) => each && former.has(each))
      if (before) former.delete(before)
      const after = { id: before?.id ?? String(++this.#lastId), endpoints, policy, sources: this.#sourcesOf(endpoints) }
      if (!before || !isSameWorkload(before, after)) changes.push({ id: after.id, before, after })
    }
    // Removals come first, because an address may pass to another workload.
    const all = [...Array.from(former, (before) => ({ id: before.id, before, after: undefined })), ...changes]
    this.#record(all)
    return all
  }

  /** Returns the workloads that these endpoints have touched so far, and the groups that their endpoints form now. */
  #regroup(endpointIds: readonly string[]): { former: Set<EdgeWorkload>; groups: EndpointRecord[][] } {
    const [due, grouped] = [new Set(endpointIds), new Set<string>()]
    const former = new Set<EdgeWorkload>()
    const groups: EndpointRecord[][] = []
    // The loop also visits the ids that it adds.
    for (const id of due) {
      const known = this.byEndpoint.get(id)
      const group = grouped.has(id) ? [] : this.#groupOf(id)
      if (known) former.add(known)
      if (group.length > 0) groups.push(group)
      for (const each of group) grouped.add(each.id)
      for (const each of [...group, ...(known?.endpoints ?? [])]) due.add(each.id)
    }
    return { former, groups }
  }

  /** Returns the endpoints that share a workload's name, a namespace or a container with this one, sorted by id. */
  #groupOf(endpointId: string): EndpointRecord[] {
    const { clusterState, nodeId } = this
    const ids = new Set([endpointId])
    const group: EndpointRecord[] = []
    for (const id of ids) {
      const endpoint = clusterState.endpoints.get(id)
      if (endpoint?.nodeId !== nodeId || isExemptFromEgressRules(endpoint)) continue
      const { workload, tenant, netns } = endpoint
      group.push(endpoint)
      for (const each of clusterState.endpointsOfWorkloadOn(nodeId, workload, tenant)) ids.add(each.id)
      for (const each of netns ? clusterState.indexOfNode(nodeId).byNamespace.get(netns) : []) ids.add(each.id)
      for (const each of this.#containerOfEndpoint.get(id)?.endpointIds ?? []) ids.add(each)
    }
    return group.sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  #sourcesOf(endpoints: readonly EndpointRecord[]): EdgeWorkload["sources"] {
    const own = endpoints.flatMap((each) =>
      this.addressesOf(each).map((address) => ({ bridge: EGRESS_BRIDGE_NAME, address, endpointId: each.id })),
    )
    const containers = new Set(endpoints.flatMap(({ id }) => this.#containerOfEndpoint.get(id) ?? []))
    return [...own, ...containers.values().flatMap(({ addresses }) => addresses)]
  }

  #rulesOf(networkId: string): readonly EgressRule[] {
    if (this.#rules.size === 0) this.#nodes = publicNodeAddresses(this.clusterState)
    return this.#rules.getOrInsertComputed(networkId, () =>
      egressRulesOf(this.clusterState, networkId).map((rule) => {
        const known = this.#resolved.get(rule.record)
        if (known && isSameRule(known, rule)) return known
        this.#resolved.set(rule.record, rule)
        return rule
      }),
    )
  }

  #record(changes: readonly WorkloadChange[]): void {
    for (const { id, before } of changes) {
      this.byId.delete(id)
      for (const endpoint of before?.endpoints ?? []) this.byEndpoint.delete(endpoint.id)
    }
    for (const { id, after } of changes) {
      if (!after) continue
      this.byId.set(id, after)
      for (const endpoint of after.endpoints) this.byEndpoint.set(endpoint.id, after)
    }
  }
}

function isSameWorkload(a: EdgeWorkload, b: EdgeWorkload): boolean {
  const hasSamePolicy = a.policy.isClosed === b.policy.isClosed && isSameList(a.policy.rules, b.policy.rules)
  return hasSamePolicy && isSameList(a.endpoints, b.endpoints) && isSameJson(a.sources, b.sources)
}

/** Compares what two results for one rule's record take from services, routes and nodes. */
function isSameRule(a: EgressRule, b: EgressRule): boolean {
  if (!isSameList(a.from.map(formatSelector), b.from.map(formatSelector))) return false
  if (a.to.kind === "addresses" || b.to.kind === "addresses") return true
  return isSameList(a.to.except, b.to.except) && isSameSet(a.to.nodes, b.to.nodes)
}

function isSameList<T>(a: readonly T[], b: readonly T[]): boolean {
  return a.length === b.length && a.every((each, at) => each === b[at])
}

function isSameSet(a: ReadonlySet<string>, b: ReadonlySet<string>): boolean {
  return a === b || (a.size === b.size && a.isSubsetOf(b))
}

function isSameJson(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b)
}

/** Returns true if a change may have closed a local workload that would be open with its earlier endpoints alone. */
export function closesWorkload(changes: readonly Change[], clusterState: ClusterState, nodeId: string): boolean {
  const closes = ({ networkId }: EndpointRecord) => clusterState.networks.get(networkId)?.closedEgress
  return changes.some(({ type, value }) => {
    if (type !== "endpoint" || value?.nodeId !== nodeId || !closes(value)) return false
    const all = clusterState.endpointsOfWorkloadOn(nodeId, value.workload, value.tenant)
    return all.some((each) => !closes(each) && !changes.some(({ id }) => id === each.id))
  })
}

export function dnsSelectorsOf({ policy }: EdgeWorkload): Set<string> {
  return new Set(policy.rules.flatMap(({ to }) => (to.kind === "name" ? to.selector : [])))
}

/** Returns what the kernel needs of a workload, or null if the workload has no way out. */
export function edgeClientOf({ policy, sources }: EdgeWorkload): EdgeClient | null {
  if (sources.length === 0) return null
  return { sources, rules: policy.isClosed ? policy.rules.map(edgeRuleOf) : "record" }
}

const edgeRules = new WeakMap<EgressRule, EdgeRule>()

function edgeRuleOf(rule: EgressRule): EdgeRule {
  return edgeRules.getOrInsertComputed(rule, ({ record, to, ports }) => {
    const group = `${record.networkId} ${record.from}`
    if (to.kind === "addresses") return { group, to: { kind: to.kind, subnet: formatSubnet(to.subnet) }, ports }
    const except = to.except.filter((subnet) => !NOT_PUBLIC.includes(subnet))
    if (to.kind === "outside") return { group, to: { kind: to.kind, except }, ports }
    return { group, to: { kind: to.kind, selector: to.selector, except }, ports }
  })
}
