/**
 * Keeps the table that filters and records egress in the host's namespace. It is written at once and apart from the
 * host's other rules, so that a workload has its filter before it has a port or NAT.
 */
import { OvlError, tryOr } from "../../../base/errors.ts"
import type { Steps } from "../../../base/steps.ts"
import { bareIp, parseIp, parseSubnet, type Subnet, subnetContains } from "../../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import {
  DOCKER_GATEWAY_BRIDGE,
  EDGE_TABLE,
  type EdgeClient,
  type EdgeContainer,
  type EdgeHost,
  type LearntAddress,
  NO_EDGE_HOST,
} from "../../../model/kernel/edge.ts"
import { EGRESS_BRIDGE_NAME, egressDevice, HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import type { KernelRow } from "../../../model/kernel/kernel-view.ts"
import type { PortSources } from "../../../model/kernel/port-sources.ts"
import { selectorsMatching } from "../../../model/rules/dns-selector.ts"
import { recordingNetworks } from "../../../model/rules/egress.ts"
import { publicNodeAddresses, subnetsNotOutside } from "../../../model/rules/outside.ts"
import {
  dnsSelectorsOf,
  type EdgeWorkload,
  EdgeWorkloads,
  edgeClientOf,
  type WorkloadChange,
} from "../../../overlay/edge-workloads.ts"
import { egressIpv6OfId } from "../../../overlay/egress-ipv6.ts"
import { addressSubnets, publicOnLink } from "../../../overlay/on-link.ts"
import { touches } from "../../components.ts"
import type { EgressBridge } from "../egress-bridge.ts"
import { endOfSlice, type Jobs } from "../jobs.ts"
import type { Attach, Part, PartContext, PassRequest, Update } from "../part.ts"
import { tableRow } from "../table-rows.ts"
import { DeferredWorkloads } from "./deferred-workloads.ts"
import type { Edge, LostClosures } from "./edge.ts"

const SUBJECT = { part: "egress filter" }
/** The read of a bridge port also looks for the row of one MAC, which does not matter here. */
const ANY_MAC = "02:00:00:00:00:00"
const TABLE = `inet ${EDGE_TABLE}`

export interface EdgeFilterOptions extends PartContext {
  egress: Pick<EgressBridge, "ipv6Only" | "wantedIpv6" | "ipv6Address">
}

export class EdgeFilter implements Part, Edge, LostClosures {
  lacksClosure: LostClosures["lacksClosure"] = () => false
  hasLostClosure: LostClosures["hasLostClosure"] = () => false
  answered: Edge["answered"] = () => []
  readonly #workloads: EdgeWorkloads
  readonly #listeners: Parameters<Edge["onChange"]>[0][] = []
  /**
   * The egress addresses that closed workloads have lost while their ports may still exist, each with the id of its
   * endpoint if that is known. The table drops their packets. Such an address is its own id there.
   */
  readonly #blocked = new Map<string, string | null>()
  /** The ids of the workloads and the blocked addresses whose last change is not in the kernel. */
  readonly #unwritten = new Set<string>()
  readonly #deferred = new DeferredWorkloads()
  readonly #slices: Jobs
  /**
   * What is known of the table. It is `unread` before the first reconcile. It is `kept` while it differs from the
   * cluster state from the disk, and `broken` while it has to be compared or written as a whole.
   */
  #state: "unread" | "written" | "kept" | "broken" = "unread"
  #writtenHost = NO_EDGE_HOST
  #published: readonly PortSources[] | null = null
  /** What the table takes from the host's addresses and routes, or null if they have to be read again. */
  #links: Pick<EdgeHost, "onLink" | "neighbours"> | null = null
  /** The results of `#subnetsNotOutside` since the last batch or write, because each answer to a lookup needs them. */
  readonly #notOutside = new Map<string, Subnet[]>()

  constructor(private readonly deps: EdgeFilterOptions) {
    this.#workloads = new EdgeWorkloads(
      deps.clusterState,
      deps.nodeId,
      (id) => this.#ipv6OnlyAddress(id),
      (endpoint) => this.lacksClosure(endpoint) || this.hasLostClosure(endpoint),
    )
    this.#slices = deps.scheduler.jobs({ ...SUBJECT, stage: "tables", work: () => this.#writeSlices() })
  }

  /** False while the kernel lacks a change. */
  get isCurrent(): boolean {
    return this.#state !== "kept" && this.#state !== "broken" && this.#unwritten.size + this.#deferred.rules.size === 0
  }

  get onLink(): readonly string[] {
    return this.#writtenHost.onLink
  }

  /** The lists of `--publish-from`. A new daemon takes them from the kernel, whose NAT still depends on them. */
  get published(): readonly PortSources[] {
    this.#published ??= this.deps.kernel.edge.installedSources()
    return this.#published
  }

  /** Throws `rules_refused` unless the kernel has these lists afterwards. */
  setPublished(published: readonly PortSources[]): void {
    const before = this.published
    if (this.#state === "unread") this.#note(this.#workloads.updateAll())
    this.#published = published
    try {
      this.#repair()
    } catch (error) {
      this.#published = before
      // An intact table may have the lists already. The refused change of a workload must not stop the firewall then.
      if (this.#state !== "written" || !Bun.deepEquals(published, this.#writtenHost.published)) throw error
      this.deps.scheduler.faults.failed(SUBJECT, error)
    }
  }

  workloadOf(endpointId: string): EdgeWorkload | undefined {
    return this.#workloads.byEndpoint.get(endpointId)
  }

  workloads(): MapIterator<EdgeWorkload> {
    return this.#workloads.byId.values()
  }

  onChange(listener: Parameters<Edge["onChange"]>[0]): void {
    this.#listeners.push(listener)
  }

  isOutside({ endpoints }: EdgeWorkload, address: string): boolean {
    const { clusterState } = this.deps
    const ip = parseIp(address)
    if (ip === null || publicNodeAddresses(clusterState).has(address)) return false
    return recordingNetworks(clusterState, endpoints).some(
      ({ id }) => !this.#subnetsNotOutside(id).some((subnet) => subnetContains(subnet, ip)),
    )
  }

  learn({ id }: EdgeWorkload, addresses: readonly LearntAddress[]): void {
    if (this.#expedite(id)) this.#attemptWrite()
    if (this.#state !== "kept" && !this.#isWritten(id))
      throw new OvlError("rules_refused", `table ${TABLE} lacks the workload's rules`, { hint: "see `ovl status`" })
    this.deps.kernel.edge.learn(id, addresses)
  }

  forget({ id }: EdgeWorkload, addresses: readonly LearntAddress[]): void {
    this.deps.kernel.edge.forget(id, addresses)
  }

  leftMs({ id }: EdgeWorkload, address: LearntAddress): number {
    return this.deps.kernel.edge.leftMs(id, address)
  }

  refresh(endpoints: readonly EndpointRecord[]): void {
    const changes = this.#workloads.update(endpoints.map(({ id }) => id))
    this.#note(changes)
    if (changes.length > 0) this.#attemptWrite()
  }

  setContainer(key: string, container: EdgeContainer | null): boolean {
    const changes = this.#workloads.setContainer(key, container)
    this.#note(changes)
    for (const { id } of changes) this.#expedite(id)
    if (changes.length > 0) {
      this.#links = null
      this.#attemptWrite()
    }
    return this.#state !== "unread" && (container?.endpointIds ?? []).every((id) => this.#covers(id))
  }

  /**
   * Returns the ids of the endpoints that must have no egress port, because the kernel lacks their filter. With the
   * cluster state from the disk, an existing port stays.
   */
  unfiltered(): string[] {
    if (this.isCurrent) return []
    const lacking = [...this.workloads()].filter(({ id, policy }) => policy.isClosed && !this.#isWritten(id))
    const ids = lacking.flatMap(({ endpoints }) => endpoints.map(({ id }) => id))
    return this.deps.scheduler.mayRemove ? ids : ids.filter((id) => !this.#hasPort(id))
  }

  applyBatch(update: Update): void {
    this.#notOutside.clear()
    const changes = this.#workloads.apply(update)
    this.#note(changes)
    if (changes.length > 0 || touches(update.changes, "node")) this.#attemptWrite()
  }

  /** Throws `rules_refused` unless the kernel has the filter of each endpoint that needs one. */
  attach({ endpoints }: Attach): void {
    const ids = endpoints.map(({ id }) => id)
    this.#note(this.#workloads.update(ids))
    for (const id of ids.flatMap((each) => this.workloadOf(each)?.id ?? [])) this.#expedite(id)
    for (const address of ids.flatMap((id) => this.#addressesOf(id))) this.#unblock(address)
    if (ids.every((id) => this.#covers(id))) return this.#writeUnblocked()
    this.#write()
    if (this.#state !== "kept") return
    const message = `table ${TABLE} differs from the saved cluster state, and no server has answered`
    throw new OvlError("rules_refused", message, { kind: "unavailable", hint: "check `ovl status`" })
  }

  afterRemoval(): void {
    for (const [address, id] of this.#blocked) if (id !== null && !this.#hasPort(id)) this.#unblock(address)
    this.#writeUnblocked()
  }

  beginPass({ kind, withHost, namespaces }: PassRequest): void {
    if (!withHost && !namespaces.has(HOST_NAMESPACE)) return
    this.#links = null
    this.deps.scheduler.attempt(SUBJECT, () => {
      if (kind === "full") this.#note(this.#workloads.updateAll())
      this.#repair()
    })
  }

  /** Call this when a reconcile has repaired the egress bridge, whose ports then have no former address. */
  egressRepaired(): void {
    if (!this.deps.scheduler.mayRemove) return
    for (const address of this.#blocked.keys()) this.#unblock(address)
    this.#writeUnblocked()
  }

  /** Repairs the table if another program has changed it. Call this before a write of NAT. It never throws. */
  check(): void {
    if (this.#state === "written") this.deps.scheduler.attempt(SUBJECT, () => this.#repair())
  }

  rows(networkId: string): KernelRow[] {
    const isMember = ({ endpoints, sources }: EdgeWorkload) =>
      sources.length > 0 && endpoints.some((each) => each.networkId === networkId)
    const members = [...this.workloads()].filter(isMember)
    if (members.length === 0) return []
    const difference = this.deps.kernel.edge.difference()
    const isBehind = difference?.length === 0 && members.some(({ id }) => !this.#isWritten(id))
    return [tableRow(`${TABLE} on the host`, isBehind ? ["its workloads"] : difference)]
  }

  #subnetsNotOutside(networkId: string): Subnet[] {
    return this.#notOutside.getOrInsertComputed(networkId, () =>
      [...subnetsNotOutside(this.deps.clusterState, networkId), ...this.onLink].map((each) => parseSubnet(each)),
    )
  }

  #isWritten(id: string): boolean {
    return this.#state === "written" && !this.#unwritten.has(id)
  }

  #covers(endpointId: string): boolean {
    const workload = this.workloadOf(endpointId)
    return !workload || this.#isWritten(workload.id)
  }

  #note(changes: readonly WorkloadChange[]): void {
    for (const { id, before, after } of changes) {
      // A workload can wait only with rules that the kernel has.
      if (this.#isWritten(id)) this.#deferred.follow({ id, before, after })
      else this.#expedite(id)
      if (!this.#deferred.rules.has(id)) this.#unwritten.add(id)
      for (const listener of this.#listeners) listener(before, after)
      for (const { address, endpointId } of before?.policy.isClosed ? before.sources : [])
        if (endpointId && !this.#addressesOf(endpointId).includes(address) && this.#hasPort(endpointId))
          this.#block(address, endpointId)
    }
    for (const { after } of changes) for (const { address } of after?.sources ?? []) this.#unblock(address)
  }

  /** Has the next write include a workload that waits for its slice. Returns false if the workload does not wait. */
  #expedite(id: string): boolean {
    if (!this.#deferred.rules.delete(id)) return false
    this.#unwritten.add(id)
    return true
  }

  #takeSlice(): void {
    const countAnswers = (id: string) => [...this.answered(this.#workloads.byId.get(id)!)].length
    for (const id of this.#deferred.takeSlice(countAnswers)) this.#unwritten.add(id)
  }

  *#writeSlices(): Steps<void> {
    while (this.#deferred.rules.size > 0) {
      yield* endOfSlice()
      if (this.deps.timer.isClosed) return
      this.#attemptWrite()
    }
  }

  /** Notes that the table differs from its last write, or with null that it is missing. */
  #noteDamage(difference: string[] | null): void {
    this.#state = "broken"
    if (difference !== null) return
    this.#deferred.restore(this.workloads().filter(({ id }) => !this.#unwritten.has(id)))
    this.#takeSlice()
  }

  #block(address: string, endpointId: string | null): void {
    this.#blocked.set(address, endpointId)
    this.#unwritten.add(address)
  }

  #unblock(address: string): void {
    if (this.#blocked.delete(address)) this.#unwritten.add(address)
  }

  #writeUnblocked(): void {
    if (this.#state === "written" && this.#unwritten.size > 0) this.#attemptWrite()
  }

  #attemptWrite(): void {
    if (this.#state !== "unread") this.deps.scheduler.attempt(SUBJECT, () => this.#write())
  }

  #repair(): void {
    const { kernel, scheduler } = this.deps
    const difference = this.#state === "written" ? kernel.edge.difference() : []
    if (difference?.length === 0) return this.#write()
    this.#noteDamage(difference)
    this.#write()
    const found = tableRow(TABLE, difference).found ?? "missing"
    const finding = { object: `table ${TABLE}`, expected: "as ovl made it", found }
    scheduler.report({ findings: [finding], plan: `nf_tables: rewrite table ${TABLE}` })
  }

  /** Writes what has changed, or else the whole table. Throws `rules_refused`. */
  #write(): void {
    try {
      const host = this.#desiredHost()
      this.#takeSlice()
      if (this.#state !== "written" || !this.#tryChange(host)) this.#writeAll(host)
      this.#writtenHost = host
    } catch (error) {
      // The waiting workloads now count as unfiltered too.
      for (const id of this.#deferred.rules.keys()) this.#expedite(id)
      throw error
    }
    this.#notOutside.clear()
    this.#unwritten.clear()
    if (this.#deferred.rules.size > 0 && this.#slices.isIdle) this.#slices.request()
  }

  #tryChange(host: EdgeHost): boolean {
    const { edge } = this.deps.kernel
    if (this.#unwritten.size === 0 && host === this.#writtenHost) return true
    const clients = new Map(this.#unwritten.values().map((id) => [id, this.#clientOf(id)]))
    try {
      edge.change({ host, clients }, (id) => this.#learntOf(id))
      return true
    } catch {
      // If the table is intact, the other workloads keep their filters, and with them their ports.
      const difference = tryOr(null, () => edge.difference())
      if (difference?.length !== 0) this.#noteDamage(difference)
      return false
    }
  }

  #writeAll(host: EdgeHost): void {
    const { kernel, scheduler } = this.deps
    const isInherited = this.#state === "unread" || this.#state === "kept"
    // The table of an earlier daemon is overwritten only when a server has confirmed the cluster state.
    if (isInherited && scheduler.mayRemove) {
      this.#state = "broken"
      this.#blockFormerAddresses()
    } else if (isInherited) this.#state = "kept"
    const clients = new Map<string, EdgeClient>()
    for (const id of [...this.#workloads.byId.keys(), ...this.#blocked.keys()]) {
      const client = this.#clientOf(id)
      if (client) clients.set(id, client)
    }
    if (kernel.edge.ensure({ host, clients }, (id) => this.#learntOf(id), this.#state === "kept"))
      this.#state = "written"
  }

  /** Blocks the addresses of the endpoints that were removed while no daemon ran. Their ports are still there. */
  #blockFormerAddresses(): void {
    const { kernel, clusterState, nodeId } = this.deps
    const installed = kernel.edge.installedAddresses()
    if (installed.length === 0) return
    const used = new Set(clusterState.endpointsOfNode(nodeId).flatMap(({ id }) => this.#addressesOf(id)))
    for (const address of installed) if (!used.has(address)) this.#block(address, null)
  }

  #clientOf(id: string): EdgeClient | null {
    if (this.#blocked.has(id)) return { sources: [{ bridge: EGRESS_BRIDGE_NAME, address: id }], rules: "drop" }
    const workload = this.#workloads.byId.get(id)
    const client = workload ? edgeClientOf(workload) : null
    return client && { ...client, rules: this.#deferred.rules.get(id) ?? client.rules }
  }

  *#learntOf(id: string): Iterable<LearntAddress> {
    const workload = this.#workloads.byId.get(id)
    if (!workload) return
    const own = dnsSelectorsOf(workload)
    for (const { name, address, leftMs } of this.answered(workload))
      for (const selector of selectorsMatching(name)) if (own.has(selector)) yield { selector, address, leftMs }
  }

  /** Returns the part of the table that belongs to no workload. It is the same object while nothing changes. */
  #desiredHost(): EdgeHost {
    const surroundings = this.#workloads.byId.size > 0 ? this.#surroundings() : NO_EDGE_HOST
    const host = { ...surroundings, published: this.published }
    return Bun.deepEquals(host, this.#writtenHost) ? this.#writtenHost : host
  }

  #surroundings(): Pick<EdgeHost, "onLink" | "neighbours" | "nodes"> {
    this.#links ??= this.#readLinks()
    return { ...this.#links, nodes: [...publicNodeAddresses(this.deps.clusterState)] }
  }

  #readLinks(): Pick<EdgeHost, "onLink" | "neighbours"> {
    const { kernel } = this.deps
    const { addresses, routes } = kernel.hostFacts()
    const bridges = this.#workloads.containerBridges
    const shared = addresses.filter(({ device }) => device !== DOCKER_GATEWAY_BRIDGE && bridges.has(device))
    return {
      onLink: publicOnLink({ addresses, routes: [...routes, ...kernel.ipv6Facts().routes] }),
      neighbours: addressSubnets(shared).map(({ device, subnet }) => ({ bridge: device, subnet })),
    }
  }

  /** Returns the addresses that a local endpoint has on the egress bridge now. */
  #addressesOf(endpointId: string): string[] {
    const endpoint = this.deps.clusterState.endpoints.get(endpointId)
    return endpoint?.nodeId === this.deps.nodeId ? this.#workloads.addressesOf(endpoint) : []
  }

  #ipv6OnlyAddress(endpointId: string): string | null {
    const { egress } = this.deps
    if (!egress.ipv6Only.has(endpointId)) return null
    return bareIp(egressIpv6OfId(endpointId, egress.wantedIpv6() ?? egress.ipv6Address()))
  }

  #hasPort(endpointId: string): boolean {
    return this.deps.kernel.observePort(HOST_NAMESPACE, EGRESS_BRIDGE_NAME, egressDevice(endpointId), ANY_MAC) !== null
  }
}
