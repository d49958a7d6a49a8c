/**
 * The host's firewall rules, computed from the catalog. A key of all inputs is kept, so that a change of the catalog
 * that does not touch the rules costs nothing; the rules themselves are only read when other programs may have changed
 * them. One job reads and writes them, in the background wherever iptables has to run.
 */
import { asOvlError, OvlError, tryOr } from "../../base/errors.ts"
import { runBlocking, SerialJob, type Steps } from "../../base/steps.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import type { IngressState } from "../../model/services/ingress.ts"
import { loopbackPorts } from "../../overlay/services/ports.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import { desiredFirewall, formerOwners, hostMembers, ownVxlan, withIngress } from "../../overlay/desired-rules.ts"
import { publishedPorts } from "../../overlay/desired-egress.ts"
import { wireguardPorts } from "../../overlay/desired-wireguard.ts"
import { relayInputs } from "../../overlay/desired-route-relay.ts"
import { egressSources, forwardingDevices } from "../../overlay/egress-ipv4.ts"
import { egressIpv6Rules } from "../../overlay/egress-ipv6.ts"
import type { Ingress } from "./services/ingress.ts"
import type { AgentContext } from "../components.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { Repair } from "../events/repair.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import { StaleConnections } from "./stale-connections.ts"
import { addressingOf, clusterUsesTunnel } from "../../model/paths.ts"
import { familyOf } from "../../model/addresses/ip.ts"

/** Rules listed in the report of one repair. */
export const REPORTED_RULES_MAX = 5

/** What the rules have to cover. */
export interface FirewallNeeds {
  networks: boolean
  egress: boolean
  /** An egress bridge with IPv6, whether or not it exists. */
  ipv6Egress?: boolean
}

export interface HostFirewallOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel" | "clock"> {
  egress: EgressBridge
  ingress: Pick<Ingress, "state" | "version" | "transitIds">
  repairs: RepairTracker
  /** Ids of the routes for whose destination the host has had a route of its own. */
  ownRoutes?: ReadonlySet<string>
  /** What is in the kernel, or what a reconcile is about to create. */
  needs: () => FirewallNeeds
  /** Called when a write or check has failed, unless the previous one had too. */
  onFailed: () => void
  /** Called with all published ports each time the rules were written. */
  onPublished?: (ports: readonly PublishedPort[]) => void
}

/** What the rules take from the cluster's nodes and networks. */
interface ClusterInputs {
  version: number
  text: string
  generation: number
  usesTunnel: boolean
  /** By the id of the network. */
  vnis: ReadonlyMap<string, number>
}

interface Inputs {
  needs: FirewallNeeds
  /** Whether the VXLAN of this network is filtered. */
  filters: (networkId: string) => boolean
  /** The addresses of the egress bridge; empty without one. */
  bridge: string
  ports: readonly PublishedPort[]
  ingress: IngressState | null
  /** Stands for all inputs but the ports. */
  key: string
}

const NO_PORTS: readonly PublishedPort[] = []

export class HostFirewall {
  readonly #o: HostFirewallOptions
  readonly #job = new SerialJob(() => this.#run())
  readonly #stale: StaleConnections
  /** The rules that are in the kernel, and their inputs; null: unknown. */
  #written: { inputs: Inputs; rules: FirewallState } | null = null
  /** The inputs of the last write, even a failed one, and of the write in progress. */
  #attempted: Inputs[] = []
  #write: Promise<OvlError | null> | null = null
  #failure: OvlError | null = null
  #isCheckDue = false
  /** Needs of attaches that wait for their rules. */
  readonly #holds = new Set<FirewallNeeds>()
  /** Ports published when the rules were last written; null: unknown. */
  #published: readonly PublishedPort[] | null = null
  #cluster: ClusterInputs | null = null
  #ports: { publishers: EndpointRecord[]; ports: readonly PublishedPort[] } = { publishers: [], ports: NO_PORTS }
  /** As last read: a change of the catalog does not read them. */
  #foreignDevices: readonly string[] = []
  /** While set, the rules cover an egress bridge with IPv6, whether or not it exists. */
  expectsIpv6Egress = false

  constructor(options: HostFirewallOptions) {
    this.#o = options
    this.#stale = new StaleConnections({ kernel: options.kernel, clock: options.clock, repairs: options.repairs })
  }

  /** Starts to write the rules if their inputs have changed. Never throws; a failure is kept in `repairs`. */
  update(): void {
    if (tryOr(false, () => this.#written !== null && isSame(this.#written.inputs, this.#inputs()))) return
    const write = this.#job.request()
    if (this.#job.pending === null) return
    this.#write = write
    // Ahead of those who wait for it.
    void write.then(() => {
      if (this.#write === write) this.#write = null
    })
  }

  /** The write that `update` has started, with its failure; null once it has ended. */
  get pendingWrite(): Promise<OvlError | null> | null {
    return this.#write
  }

  /** Resolves when open connections follow the ports of the last write; null if they do. */
  get pendingConnections(): Promise<void> | null {
    return this.#stale.pending
  }

  /** Runs a removal that waits until the data plane has settled. Errors: those of `remove`; port_not_closed. */
  async closingPorts(remove: () => Promise<void>): Promise<void> {
    const before = this.#unclosedPorts()
    await remove()
    const { added } = portChanges(before, this.#unclosedPorts())
    if (added.length === 0) return
    const message = `still published: ${added.map(formatPortMapping).join(", ")}: ${this.#failure!.message}`
    throw new OvlError("port_not_closed", message, {
      hint: "the rest is done, and the daemon retries; see `ovl status`",
    })
  }

  /** The ports that a failed write has left in the kernel. */
  #unclosedPorts(): readonly PublishedPort[] {
    return this.#failure ? portChanges(this.#published ?? NO_PORTS, this.#wantedPorts()).gone : NO_PORTS
  }

  /** Calls `create` when the rules cover `needs`, synchronously if they do. Errors: those of the write and of `create`. */
  async whenCovered(needs: FirewallNeeds, create: () => void): Promise<void> {
    this.#holds.add(needs)
    try {
      this.update()
      const failure = this.#write ? await this.#write : this.#written ? null : this.#failure
      if (failure) throw failure
      create()
    } finally {
      this.#holds.delete(needs)
    }
  }

  /** Starts to read the rules, and to write them if they differ. What others had changed is recorded as a repair. */
  check(): void {
    // The reconcile has cleared the problems, and this one lasts until the check has succeeded.
    if (this.#failure) this.#o.repairs.failed("firewall", this.#failure)
    this.#isCheckDue = true
    void this.#job.request()
  }

  /**
   * As `check`, before a reconcile creates these networks and the egress bridge. If the rules do not cover them, as at
   * the daemon's start, it blocks until they do. Where another run is in the way it returns false: create nothing
   * before `pendingWrite` has ended.
   */
  checkBeforeCreating(networkIds: ReadonlySet<string>): boolean {
    const isCovered = tryOr(false, () => this.#covers(networkIds))
    if (!isCovered && this.#job.pending === null) {
      this.#isCheckDue = true
      runBlocking(this.#run())
      return true
    }
    this.check()
    if (!isCovered) this.update()
    return isCovered || this.#write === null
  }

  /** Call when the host's devices or addresses may have changed. True if the rules must follow. */
  readForeignDevices(): boolean {
    const before = this.#foreignDevices
    this.#foreignDevices = this.#o.kernel.foreignIpv6Devices()
    return before.join() !== this.#foreignDevices.join()
  }

  /** The changes that the rules need, one line each; none while they are being written. Writes nothing. */
  difference(): string[] {
    if (this.#job.pending && this.#written === null) return []
    return runBlocking(this.#o.kernel.firewallDifference(this.#wanted(this.#inputs())))
  }

  /** Returns a promise if work in the background has to end first. */
  close(): Promise<void> | undefined {
    return this.#job.pending?.then(() => this.close()) ?? this.#stale.close()
  }

  #covers(networkIds: ReadonlySet<string>): boolean {
    const bridge = this.#bridgeOf(this.#o.needs())
    const covers = (inputs: Inputs) => networkIds.values().every(inputs.filters) && [inputs.bridge, ""].includes(bridge)
    return this.#attempted.length > 0 && this.#attempted.every(covers)
  }

  *#run(): Steps<OvlError | null> {
    const { repairs, onFailed } = this.#o
    const [isCheck, hadFailed] = [this.#isCheckDue, this.#failure !== null]
    this.#isCheckDue = false
    try {
      yield* isCheck ? this.#repair() : this.#writeChanges()
      this.#failure = null
      repairs.succeeded("firewall")
    } catch (error) {
      this.#failure = asOvlError(error, "firewall")
      repairs.failed("firewall", this.#failure)
      if (!hadFailed) onFailed()
    }
    this.#attempted = this.#attempted.slice(-1)
    return this.#failure
  }

  *#writeChanges(): Steps<void> {
    const [before, inputs] = [this.#written, this.#inputs()]
    if (before && isSame(before.inputs, inputs)) return
    this.#attempted.push(inputs)
    let rules = before?.inputs.key === inputs.key ? this.#changePorts(before.rules, inputs.ports) : null
    if (rules === null) {
      this.#written = null
      rules = this.#wanted(inputs)
      yield* this.#o.kernel.applyFirewall(rules)
    }
    this.#recordWritten(inputs, rules, false)
  }

  /** The new rules; null if the change needs more than the ports' own entries. */
  #changePorts(before: FirewallState, published: readonly PublishedPort[]): FirewallState | null {
    if (before.egress === null) return null
    const rules = { ...before, egress: { ...before.egress, published } }
    const { gone, added } = portChanges(before.egress.published, published)
    return this.#o.kernel.changePublishedPorts(rules, gone, added) ? rules : null
  }

  *#repair(): Steps<void> {
    const { kernel, repairs } = this.#o
    this.readForeignDevices()
    const [before, inputs] = [this.#written, this.#inputs()]
    const wanted = this.#wanted(inputs)
    this.#attempted.push(inputs)
    if (before && !isSame(before.inputs, inputs)) this.#written = null
    const difference = yield* kernel.firewallDifference(wanted)
    let byOthers: string[] = []
    if (difference.length > 0) {
      this.#written = null
      // What follows from a new VNI, or from a new device or route of the host, is not a change by others.
      if (before)
        byOthers = Bun.deepEquals(before.rules, wanted) ? difference : yield* kernel.firewallDifference(before.rules)
      yield* kernel.applyFirewall(wanted)
    }
    this.#recordWritten(inputs, wanted, difference.length > 0)
    if (byOthers.length > 0) repairs.record(firewallRepair(byOthers))
  }

  /** With `wasRepaired`, connections to any published port may have begun without its rules. */
  #recordWritten(inputs: Inputs, rules: FirewallState, wasRepaired: boolean): void {
    const [before, { ports }] = [this.#published, inputs]
    this.#written = { inputs, rules }
    this.#published = ports
    this.#o.kernel.untrackVxlan(ownVxlan(rules, this.#o.catalog.nodes.get(this.#o.nodeId)?.address))
    this.#o.kernel.keepTranslation(rules)
    this.#o.onPublished?.(inputs.ingress ? [...ports, ...loopbackPorts(inputs.ingress)] : ports)
    this.#stale.ingressChanged(inputs.ingress, wasRepaired)
    if (before === null) return
    const { gone, added } = portChanges(before, ports)
    this.#stale.portsChanged(gone, wasRepaired ? ports : added, ports)
  }

  #inputs(): Inputs {
    const { state: ingress, version, transitIds } = this.#o.ingress
    const all: FirewallNeeds[] = [
      this.#o.needs(),
      ...this.#holds,
      ...(ingress ? [{ networks: true, egress: true }] : []),
    ]
    const ipv6Egress = this.expectsIpv6Egress || all.some((each) => each.ipv6Egress)
    const [networks, egress] = [all.some((each) => each.networks), ipv6Egress || all.some((each) => each.egress)]
    const needs = { networks, egress, ipv6Egress }
    const { generation, usesTunnel, vnis } = this.#clusterInputs()
    const bridge = this.#bridgeOf(needs)
    const dropped = JSON.stringify(formerOwners(this.#o.catalog, this.#o.nodeId))
    const own = JSON.stringify(hostMembers(this.#o.catalog, this.#o.nodeId))
    const key = [
      networks,
      networks ? generation : usesTunnel,
      bridge,
      this.#foreignDevices,
      dropped,
      own,
      JSON.stringify(wireguardPorts(this.#o.catalog, this.#o.nodeId)),
      JSON.stringify(relayInputs(this.#o.catalog, this.#o.nodeId, this.#o.ownRoutes)),
      version,
    ].join(" ")
    const ports = egress ? this.#wantedPorts() : NO_PORTS
    const filters = (id: string) => networks && (vnis.has(id) || (ingress !== null && transitIds.has(id)))
    return { needs, filters, bridge, ports, ingress, key }
  }

  /** Until the bridge exists, a new route of the host can change its addresses. */
  #bridgeOf(needs: FirewallNeeds): string {
    return needs.egress ? `${this.#o.egress.address()} ${this.#ipv6Address(needs)}` : ""
  }

  #ipv6Address({ ipv6Egress }: FirewallNeeds): string | null {
    const { egress } = this.#o
    return egress.wantedIpv6() ?? (ipv6Egress ? egress.ipv6Address() : null)
  }

  /** Lists the cluster only after a node or network has changed. `generation` changes whenever `text` or `vnis` does. */
  #clusterInputs(): ClusterInputs {
    const { catalog } = this.#o
    const version = catalog.nodesVersion + catalog.networksVersion
    if (version === this.#cluster?.version) return this.#cluster
    const members = [...catalog.nodes.values()].map((node) => addressingOf(catalog, node))
    const usesTunnel = clusterUsesTunnel(catalog)
    const text = `${members} ${usesTunnel}`
    const known = this.#cluster?.vnis
    const vnis =
      known && hasVnis(catalog, known) ? known : new Map(catalog.networks.values().map(({ id, vni }) => [id, vni]))
    const generation = text === this.#cluster?.text && vnis === known ? this.#cluster.generation : version
    this.#cluster = { version, text, generation, usesTunnel, vnis }
    return this.#cluster
  }

  /** The same list while the endpoints with ports are the same. */
  #wantedPorts(): readonly PublishedPort[] {
    const { catalog, nodeId } = this.#o
    const [before, publishers] = [this.#ports.publishers, [...catalog.indexOfNode(nodeId).publishers.values()]]
    if (publishers.length !== before.length || publishers.some((each, at) => each !== before[at]))
      this.#ports = { publishers, ports: publishedPorts(catalog, nodeId) }
    return this.#ports.ports
  }

  #wanted({ needs, ports, ingress }: Inputs): FirewallState {
    const { catalog, kernel } = this.#o
    const { networks, egress } = needs
    const facts = kernel.hostFacts()
    const address = egress ? this.#ipv6Address(needs) : null
    const ipv6 =
      address === null
        ? null
        : { ...egressIpv6Rules(address, kernel.ipv6Facts(), facts), unguarded: this.#foreignDevices }
    const nodeAddress = catalog.nodes.get(this.#o.nodeId)?.address ?? ""
    const bridge = egress
      ? {
          address: this.#o.egress.address(),
          forwarding: forwardingDevices(facts),
          sources: egressSources(facts, nodeAddress),
        }
      : null
    const base = desiredFirewall(catalog, networks, bridge, facts, ports, ipv6, familyOf(nodeAddress))
    const rules = ingress ? withIngress(base, ingress, facts) : base
    const dropped = formerOwners(catalog, this.#o.nodeId)
    const own = hostMembers(catalog, this.#o.nodeId)
    const relays = relayInputs(catalog, this.#o.nodeId, this.#o.ownRoutes)
    const wireguard = wireguardPorts(catalog, this.#o.nodeId)
    return {
      ...rules,
      ...(wireguard && { wireguard }),
      ...(relays.length > 0 && { relayInputs: relays }),
      ...(dropped.length > 0 && { formerOwners: dropped }),
      ...(own.length > 0 && { hostMembers: own }),
    }
  }
}

function isSame(a: Inputs, b: Inputs): boolean {
  if (a.key !== b.key || a.ports.length !== b.ports.length) return false
  return a.ports === b.ports || portChanges(a.ports, b.ports).added.length === 0
}

/** Ports of unchanged records are the same objects, so only the others are compared by their text. */
function portChanges(before: readonly PublishedPort[], now: readonly PublishedPort[]) {
  const byText = (ports: Set<PublishedPort>) => new Map([...ports].map((port) => [portText(port), port]))
  const [old, fresh] = [new Set(before), new Set(now)]
  const [left, came] = [byText(old.difference(fresh)), byText(fresh.difference(old))]
  return {
    gone: [...left].flatMap(([text, port]) => (came.has(text) ? [] : port)),
    added: [...came].flatMap(([text, port]) => (left.has(text) ? [] : port)),
  }
}

function portText(port: PublishedPort): string {
  return `${formatPortMapping(port)} ${port.to} ${port.to6}`
}

/** Lists only the first lines: after `iptables -F` the whole rule set would be reported. */
export function firewallRepair(lines: readonly string[]): Repair {
  const more = lines.length > REPORTED_RULES_MAX ? [`and ${lines.length - REPORTED_RULES_MAX} more`] : []
  const found = [...lines.slice(0, REPORTED_RULES_MAX), ...more].join("; ")
  const finding = { object: "iptables rules", expected: "as ovl made them", found: `not so: ${found}` }
  return { findings: [finding], plan: `iptables-restore --noflush: ${found}` }
}

function hasVnis({ networks }: HostFirewallOptions["catalog"], vnis: ReadonlyMap<string, number>): boolean {
  return networks.size === vnis.size && networks.values().every(({ id, vni }) => vnis.get(id) === vni)
}
