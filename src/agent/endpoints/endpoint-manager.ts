/**
 * Creates and withdraws this node's endpoints. The cluster assigns name and address in one transaction, then this
 * kernel is programmed, then the call waits until every live node of the network has the endpoint's rows. When a step
 * fails, the earlier ones are undone.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import type { Log } from "../../base/log.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Clock } from "../../base/clock.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { readListeningSockets } from "../../linux/listening-sockets.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { withoutPrefix } from "../../model/addresses/requested-address.ts"
import type { Catalog, ChangeBatch } from "../../model/catalog.ts"
import { HOST_NAMESPACE, mark } from "../../model/dataplane.ts"
import {
  addressesOf,
  type AttachSpec,
  type Egress,
  type EndpointOwner,
  type EndpointRecord,
} from "../../model/endpoint.ts"
import { isGuest } from "../../model/guest.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isIpv6Only, parsePortMapping, type PortMapping, SHORT_RANGE_MAX_PORTS } from "../../model/port-mapping.ts"
import { formatHostPorts } from "../../model/port-mapping-text.ts"
import { requireFeature } from "../../cluster/features.ts"
import { endpointNotFound } from "../../cluster/endpoints/errors.ts"
import { networkNotFound } from "../../cluster/networks/errors.ts"
import type { Cluster, EndpointSpec } from "../../cluster/cluster.ts"
import { BridgeCapacity } from "./bridge-capacity.ts"
import type { AttachTarget } from "./attach-target.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { EndpointRecords } from "./endpoint-records.ts"
import { EgressAddresses } from "./egress-addresses.ts"
import type { EventBus } from "../events/event-bus.ts"
import { type TargetNamespace, requireFreeIfname, nextFreeIfname, resolveNamespace } from "./target-namespace.ts"
import { PortReservations } from "./port-reservations.ts"
import type { CatalogReplica } from "../catalog/catalog-replica.ts"
import type { PendingRemovals } from "./pending-removals.ts"

export interface EndpointManagerOptions {
  cluster: Cluster
  replica: CatalogReplica
  dataplane: DataPlane
  kernel: Kernel
  pendingRemovals: PendingRemovals
  /** Called before and after endpoints are created on these networks. Left out with a fake kernel. */
  tunnel?: Record<"prepare" | "awaitHandshakes", (networkIds: readonly string[]) => Promise<void>>
  nodeId: string
  events: EventBus
  clock: Clock
  random: Random
  log: Log
}

/**
 * Name of the egress interface in containers. Runtimes name the interfaces of a container eth0, eth1, ... in the order of its
 * networks, so ovl must not use these names.
 */
const CONTAINER_EGRESS_IFNAME = "egress0"

/** An attach for a container runtime. */
export interface ContainerAttach extends AttachSpec {
  owner?: EndpointOwner
  /** Published ports. They need an egress interface, so the network must not be internal. */
  ports?: PortMapping[]
  /** The runtime listens on the host ports itself, to reserve them. */
  portsAreBound?: boolean
  /** Additional DNS names of the workload. */
  aliases?: string[]
}

/** An endpoint whose interface another program moves into its container. The cluster chooses omitted fields. */
export interface PlacedEndpoint {
  /** The program's name, such as `docker`; used in messages and in the endpoint's provisional name. */
  program: string
  /** Name or id. */
  network: string
  ip?: string
  ip6?: string
  mac?: string
}

/** Name prefix of interfaces that wait in the host's namespace; 11 random digits follow. */
const PLACED_IFNAME_PREFIX = "ovlc"

/** One interface of a workload of `run`. Null: chosen by the cluster. */
export interface WorkloadInterface {
  network: NetworkRecord
  /** Left out, or taken: the first free ethN. */
  ifname: string | undefined
  ip: string | null
  ip6: string | null
  mac: string | null
  /** Left out: it has the egress, if no earlier one has. */
  egress: boolean | undefined
}

export interface WorkloadEndpoints {
  workload: string
  interfaces: WorkloadInterface[]
  netns: string
  egressIfname?: string | null
  ports: PortMapping[]
  /** Additional DNS names of the workload. */
  aliases: string[]
}

export interface WantedEgress {
  ifname: string | null
  ports: PortMapping[]
  /** A listener of this host on the ports is no conflict: the workload had them a moment ago. */
  areBound?: boolean
}

export class EndpointManager {
  readonly #o: EndpointManagerOptions
  readonly #egress: EgressAddresses
  readonly #ports: PortReservations
  /** Attaches to the same namespace run one after another, because they choose interface names there. */
  readonly #queues = new KeyedQueue()
  readonly #records: EndpointRecords
  /** Endpoints whose renamed interface is being recorded. */
  readonly #renaming = new Set<string>()
  /** Ids of endpoints that `withdrawVanished` is removing. */
  readonly #withdrawing = new Set<string>()
  readonly #capacity: BridgeCapacity
  /** Endpoints of `attach` with egress, by id. The catalog has lost their records when their removal is handled. */
  readonly #attachedEgress = new Map<string, EndpointRecord>()

  constructor(options: EndpointManagerOptions) {
    this.#o = options
    this.#egress = new EgressAddresses(options)
    this.#capacity = new BridgeCapacity(options.replica.catalog, options.nodeId)
    this.#records = new EndpointRecords(options)
    this.#ports = new PortReservations({
      endpoints: () => this.#own(),
      listeners: readListeningSockets,
      addresses: () => options.kernel.hostFacts().addresses,
    })
  }

  get #catalog(): Catalog {
    return this.#o.replica.catalog
  }

  /** Errors: network_not_found, network_repeated. */
  resolveNetworks(references: readonly string[]): NetworkRecord[] {
    const networks = references.map((reference) => {
      const network = this.#catalog.findNetwork(reference)
      if (network) return network
      throw networkNotFound(reference, this.#catalog.namesOf("networks"))
    })
    if (new Set(networks).size < networks.length)
      throw new OvlError("network_repeated", `cannot join ${references.join(", ")}: a network is named twice`, {
        kind: "invalid",
        hint: "name each network once",
      })
    return networks
  }

  /**
   * Creates those endpoints that a workload of `run` does not have yet. Its first ones get the egress interface, which
   * carries the published ports. Errors: port_without_egress, port_taken, address_not_here, and those of the cluster.
   */
  createForWorkload(request: WorkloadEndpoints): Promise<void> {
    const netnsId = this.#o.kernel.identify(request.netns)
    if (netnsId === null) throw new OvlError("netns_not_found", `no namespace ${request.netns}`, { kind: "not_found" })
    return this.#queues.run(netnsId, async () => {
      // One call of the cluster creates one egress interface.
      const further = request.interfaces.filter(({ egress }, index) => index > 0 && egress)
      for (const interfaces of [
        request.interfaces.filter((each) => !further.includes(each)),
        ...further.map((each) => [each]),
      ])
        await this.#createForWorkload({ ...request, interfaces }, netnsId)
    })
  }

  #reservePorts(
    { workload, networks, ports }: { workload: string; networks: NetworkRecord[]; ports: PortMapping[] },
    ipv6: boolean,
    areBound = false,
  ) {
    if (!ipv6 && ports.some(isIpv6Only)) throw portsWithoutIpv6(workload, networks)
    const long = ports.find(({ count }) => count > SHORT_RANGE_MAX_PORTS)
    if (long) requireFeature(this.#catalog, "long_port_ranges", `port range ${formatHostPorts(long)}`)
    return this.#ports.reserve(workload, ports, areBound)
  }

  async #createForWorkload(request: WorkloadEndpoints, netnsId: string): Promise<void> {
    const { workload, netns } = request
    const own = this.#ownOf(workload).filter((each) => each.netns === netns)
    const interfaces = request.interfaces.filter(({ network }) => !own.some((each) => each.networkId === network.id))
    if (interfaces.length === 0) return
    const networks = interfaces.map(({ network }) => network)
    const hasEgress = own.some((each) => each.egress)
    const egress = interfaces.findIndex((each) => !each.network.internal && (each.egress ?? !hasEgress))
    const ports = own.length === 0 ? request.ports : []
    if (ports.length > 0 && egress < 0) throw portsWithoutEgress(workload, networks)
    const taken = own.length === 0 ? [] : [...(this.#o.kernel.observeWorkload(netns)?.interfaces ?? [])]
    const claim = (wanted: string | null | undefined) => {
      taken.push(wanted && !taken.includes(wanted) ? wanted : nextFreeIfname(taken))
      return taken.at(-1)!
    }
    const isNameFree = own.every(({ name }) => foldName(name) !== foldName(workload))
    const specs = interfaces.map(
      ({ network, ifname, ip, ip6, mac }, index): EndpointSpec => ({
        networkId: network.id,
        nodeId: this.#o.nodeId,
        workload,
        name: index === 0 && isNameFree ? workload : `${workload}.${network.name}`,
        ip: requestedOn(network, ip),
        ip6: requestedOn(network, ip6),
        mac,
        ifname: claim(ifname),
        netns,
        netnsId,
        origin: "run",
        egress: null,
        ports: index === egress ? ports : [],
        ...aliasesField(request.aliases),
      }),
    )
    const ipv6 = egress >= 0 && this.#egress.getsIpv6(networks, workload)
    const reserved = this.#reservePorts({ workload, networks, ports }, ipv6)
    await this.#create(specs, egress < 0 ? null : { index: egress, ifname: claim(request.egressIfname), ipv6 }).finally(
      reserved.release,
    )
  }

  /**
   * Adds an interface to an existing namespace. Errors: netns_*, pid_not_found, ifname_*, already_connected (conflict),
   * and those of the cluster; with ports, those of `createForWorkload`; with an owner, nodes_too_old.
   */
  attach(spec: ContainerAttach): Promise<EndpointRecord> {
    const namespace = resolveNamespace(spec, this.#o.kernel)
    const workload = spec.name ?? `e${randomHex(this.#o.random, 8)}`
    return this.#attachIn(namespace, { workload, origin: "attach" }, spec)
  }

  /**
   * Creates an endpoint whose interface another program moves into its container, as Docker does. The interface waits
   * in the host's namespace under the record's `ifname`; call `recordPlacement` when it has been moved. Errors:
   * network_not_found, nodes_too_old, and those of the cluster.
   */
  async createPlaced(spec: PlacedEndpoint): Promise<EndpointRecord> {
    const network = this.resolveNetworks([spec.network])[0]!
    requireFeature(this.#catalog, "placed_endpoints", `endpoint of ${spec.program}`)
    const unnamed = `${spec.program}-${randomHex(this.#o.random, 12)}`
    const endpoint: EndpointSpec = {
      networkId: network.id,
      nodeId: this.#o.nodeId,
      workload: unnamed,
      name: unnamed,
      ip: requestedOn(network, spec.ip),
      ip6: requestedOn(network, spec.ip6),
      mac: spec.mac ?? null,
      ifname: `${PLACED_IFNAME_PREFIX}${randomHex(this.#o.random, 11)}`,
      netns: HOST_NAMESPACE,
      netnsId: null,
      origin: "attach",
      egress: null,
      owner: { program: spec.program, id: "", ifname: "" },
    }
    const [record] = await this.#create([endpoint], null)
    return record!
  }

  /**
   * Records where the interface of `createPlaced` is: from then on it is repaired there, and the endpoint is freed when
   * the namespace ends. Null: another program is about to move it. False if the interface is not there (yet).
   */
  async recordPlacement(id: string, netns: string | null): Promise<boolean> {
    const endpoint = this.#catalog.endpoints.get(id)
    if (!endpoint) return false
    if (
      endpoint.netns === (netns ?? HOST_NAMESPACE) &&
      (netns === null || this.#o.dataplane.presence.hasNamespace(endpoint))
    )
      return true
    const { kernel, cluster, replica } = this.#o
    const found = netns === null ? null : kernel.observeMarked(netns, mark(id), endpoint.mac)
    if (netns !== null && found === null) return false
    const { revision } = await cluster.updateEndpoints([
      {
        id,
        netns: netns ?? HOST_NAMESPACE,
        netnsId: netns === null ? null : kernel.identify(netns),
        ...(found ? { ifname: found.name } : {}),
      },
    ])
    await replica.waitForRevision(revision)
    return true
  }

  /** Adds an interface to a workload of this node. Errors: those of `attach`. */
  async connect(target: AttachTarget, spec: Omit<ContainerAttach, "netns" | "pid" | "name">): Promise<EndpointRecord> {
    const endpoint = await this.#attachIn(
      resolveNamespace({ ...spec, netns: target.netns }, this.#o.kernel),
      target,
      spec,
    )
    // A workload of `run` has IPv6 egress if any of its networks has IPv6.
    if (target.origin === "run" && addressesOf(endpoint).some((address) => familyOf(address) === 6))
      await this.#egress
        .renumber()
        .catch((error) =>
          this.#o.log.warn("no IPv6 egress", { endpoint: endpoint.name, why: asOvlError(error).message }),
        )
    return endpoint
  }

  #attachIn(
    namespace: TargetNamespace,
    { workload, origin }: Pick<AttachTarget, "workload" | "origin">,
    spec: ContainerAttach,
  ): Promise<EndpointRecord> {
    const { owner, ports = (spec.publish ?? []).map(parsePortMapping), aliases = [] } = spec
    return this.#queues.run(namespace.id, async () => {
      const network = this.resolveNetworks([spec.network])[0]!
      if (owner) requireFeature(this.#catalog, "endpoint_owners", `endpoint of ${owner.program}`)
      if (ports.length > 0 && network.internal) throw portsWithoutEgress(workload, [network])
      if (ports.length > 0 && spec.egress === false) throw portsWithEgressOff(workload)
      const seen = this.#o.kernel.observeWorkload(namespace.path)
      if (!seen) throw new OvlError("netns_not_found", `no namespace ${namespace.path}`, { kind: "not_found" })
      this.#requireNotConnected(workload, namespace.id, network)
      const ifname =
        spec.ifname === undefined ? nextFreeIfname(seen.interfaces) : requireFreeIfname(spec.ifname, seen.interfaces)
      const wantsEgress = !network.internal && (spec.egress ?? (ports.length > 0 || !seen.defaultRoute))
      const wantsIpv6 = wantsEgress && (spec.egress === true || !seen.defaultRoute6)
      const ipv6 = wantsIpv6 && this.#egress.getsIpv6([network], workload)
      const endpoint: EndpointSpec = {
        networkId: network.id,
        nodeId: this.#o.nodeId,
        workload,
        name: this.#isNameInUse(workload, namespace.id) ? `${workload}.${network.name}` : workload,
        ip: requestedOn(network, spec.ip),
        ip6: requestedOn(network, spec.ip6),
        mac: spec.mac ?? null,
        ifname,
        netns: namespace.path,
        netnsId: namespace.id,
        origin,
        egress: null,
        ports,
        ...aliasesField(aliases.length > 0 ? aliases : this.#aliasesOf(workload, namespace.id)),
        ...(owner ? { owner } : {}),
      }
      const egressName = owner ? CONTAINER_EGRESS_IFNAME : nextFreeIfname([...seen.interfaces, ifname])
      const reserved = this.#reservePorts({ workload, networks: [network], ports }, ipv6, spec.portsAreBound)
      try {
        const [record] = await this.#create([endpoint], wantsEgress ? { index: 0, ifname: egressName, ipv6 } : null)
        return record!
      } finally {
        reserved.release()
      }
    })
  }

  /**
   * Takes an endpoint or workload name, or an id; a workload's name detaches all its endpoints. Errors:
   * endpoint_not_found, endpoint_elsewhere.
   */
  async detach(reference: string): Promise<void> {
    const folded = foldName(reference)
    const named = this.#catalog.findEndpoint(reference)
    const ofWorkload = [...this.#catalog.endpoints.values()].filter((each) => foldName(each.workload) === folded)
    const endpoints = ofWorkload.length > 0 && named?.id !== reference ? ofWorkload : named ? [named] : []
    const own = endpoints.filter((each) => each.nodeId === this.#o.nodeId)
    const remote = endpoints[0] ?? (await this.#findElsewhere(reference))
    if (!remote) throw endpointNotFound(reference, this.#catalog.namesOf("endpoints"))
    if (own.length === 0) {
      const node = this.#catalog.nodes.get(remote.nodeId)?.name ?? remote.nodeId
      throw new OvlError("endpoint_elsewhere", `cannot detach ${reference}: it is on node ${node}`, {
        kind: "conflict",
        hint: "run the command on that node",
      })
    }
    if (own.some((each) => each.origin === "run"))
      throw new OvlError(
        "endpoint_of_workload",
        `cannot detach ${reference}: it belongs to a workload started by \`ovl run\``,
        {
          kind: "conflict",
          hint: `\`ovl rm --force ${reference}\` ends the workload`,
        },
      )
    await this.#records.remove(own)
  }

  /**
   * Removes one endpoint of a running workload. Its egress, with default route and published ports, moves to another
   * network of the workload that has egress.
   */
  async disconnect(endpoint: EndpointRecord): Promise<void> {
    await this.#records.remove([endpoint])
    await this.#passOnEgress(endpoint)
  }

  /** Call with each batch after the catalog has applied it: moves the egress of attached namespaces off removed networks. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const removed = changes.flatMap(({ type, id, value }) => (type === "endpoint" && !value ? id : []))
    for (const id of snapshot ? [...this.#attachedEgress.keys()] : removed) {
      const endpoint = this.#attachedEgress.get(id)
      this.#attachedEgress.delete(id)
      if (!endpoint || this.#catalog.networks.has(endpoint.networkId)) continue
      this.#passOnEgress(endpoint).catch((error) =>
        this.#o.log.error("cannot move egress off a removed network", {
          endpoint: endpoint.name,
          why: asOvlError(error).message,
        }),
      )
    }
    for (const { type, id, value } of changes)
      if (type === "endpoint" && value?.nodeId === this.#o.nodeId && value.origin === "attach" && value.egress)
        this.#attachedEgress.set(id, value)
  }

  async #passOnEgress({ workload, egress, ports = [] }: EndpointRecord): Promise<void> {
    if (egress) await this.restoreEgress(workload, { ifname: egress.ifname, ports, areBound: true })
  }

  /**
   * Gives a workload the egress interface `ifname` and the ports that it lacks, if one of its networks is not internal.
   * `ifname` null: only an existing interface is used. Errors: port_taken, address_not_here, and those of the cluster.
   */
  restoreEgress(workload: string, wanted: WantedEgress): Promise<void> {
    return this.#queues.run(`egress of ${foldName(workload)}`, () => this.#restoreEgress(workload, wanted))
  }

  async #restoreEgress(workload: string, { ifname, ports, areBound }: WantedEgress): Promise<void> {
    const own = this.#ownOf(workload)
    if (ifname !== null && !own.some((each) => each.egress)) await this.#addEgress(workload, own, ifname)
    const carrier = this.#ownOf(workload).find((each) => each.egress)
    if (!carrier || ports.length === 0 || own.some((each) => each.ports?.length)) return
    const reserved = this.#ports.reserve(workload, ports, areBound)
    try {
      const { revision } = await this.#o.cluster.updateEndpoints([{ id: carrier.id, ports }])
      await this.#o.replica.waitForRevision(revision)
      this.#o.dataplane.reconcile()
    } finally {
      reserved.release()
    }
  }

  async #addEgress(workload: string, own: readonly EndpointRecord[], ifname: string): Promise<void> {
    const successor = own.find((each) => this.#catalog.networks.get(each.networkId)?.internal === false)
    if (!successor) return
    const networks = own.flatMap((each) => this.#catalog.networks.get(each.networkId) ?? [])
    await this.#egress.reassign([{ id: successor.id, ifname, ipv6: this.#egress.getsIpv6(networks, workload) }])
    const changed = this.#catalog.endpoints.get(successor.id)
    try {
      if (changed) this.#o.dataplane.attach([changed])
    } catch (error) {
      this.#o.log.warn("cannot move egress to another endpoint, will reconcile", { why: asOvlError(error).message })
      this.#o.dataplane.reconcile()
    }
  }

  /** Withdraws all endpoints of a workload of `run`; there may be none, and an attach may have its name by now. */
  async withdrawWorkload(workload: string): Promise<void> {
    await this.#records.remove(this.#ownOf(workload).filter(({ origin }) => origin === "run"))
  }

  /**
   * Withdraws endpoints whose namespace is gone. Workloads of `run` are ended by the workload manager, except at a
   * start (`starting`). The namespace of a guest is created again.
   */
  async withdrawVanished(starting: boolean): Promise<void> {
    const { events } = this.#o
    const { presence } = this.#o.dataplane
    const vanished = (each: EndpointRecord) =>
      (starting || each.origin === "attach") &&
      !each.owner?.followed &&
      !isGuest(each) &&
      !presence.isAttaching(each) &&
      !presence.hasNamespace(each)
    // A removal may take longer than the time to the next check.
    const gone = this.#own().filter((each) => !this.#withdrawing.has(each.id) && vanished(each))
    if (gone.length === 0) return
    for (const { id } of gone) this.#withdrawing.add(id)
    try {
      await this.#records.remove(gone)
    } finally {
      for (const { id } of gone) this.#withdrawing.delete(id)
    }
    for (const { name } of gone)
      events.emit("endpoint_freed", `endpoint ${name} freed: its namespace is gone`, { endpoint: name })
  }

  /** Records that an interface was renamed. Never throws. */
  async recordRename(id: string, before: string, after: string): Promise<void> {
    const endpoint = this.#catalog.endpoints.get(id)
    if (!endpoint || this.#renaming.has(id)) return
    const { name, egress } = endpoint
    const change = endpoint.ifname === before ? { ifname: after } : { egress: egress && { ...egress, ifname: after } }
    this.#renaming.add(id)
    try {
      const { revision } = await this.#o.cluster.updateEndpoints([{ id, ...change }])
      await this.#o.replica.waitForRevision(revision)
      const message = `interface ${before} of endpoint ${name} was renamed to ${after}`
      this.#o.events.emit("endpoint_renamed", message, { endpoint: name, before, after })
    } catch (error) {
      // The next check of the interface reports it again.
      this.#o.log.warn("cannot record an interface's new name, will retry", {
        endpoint: name,
        why: asOvlError(error).message,
      })
    } finally {
      this.#renaming.delete(id)
    }
  }

  /** True while this node creates the endpoint: the cluster may know it before this node's catalog does. */
  isCreating(id: string): boolean {
    return this.#records.isCreating(id)
  }

  /** Call after a start: the egress bridge may have another subnet. */
  renumberEgress(): Promise<void> {
    return this.#egress.renumber()
  }

  /** Withdraws all endpoints of this node. */
  async withdrawAll(): Promise<void> {
    await this.#records.remove(this.#own())
  }

  /** A client does not know all endpoints of other nodes. Without a server, its own catalog is used. */
  async #findElsewhere(reference: string): Promise<EndpointRecord | undefined> {
    const catalog = await this.#o.replica.completeCatalog(null).catch(() => null)
    return catalog?.findEndpoint(reference) ?? [...(catalog?.endpointsOfWorkload(reference) ?? [])][0]
  }

  #ownOf(workload: string): EndpointRecord[] {
    return [...this.#catalog.endpointsOfWorkload(workload)].filter(({ nodeId }) => nodeId === this.#o.nodeId)
  }

  #own(): EndpointRecord[] {
    return this.#catalog.endpointsOfNode(this.#o.nodeId)
  }

  /**
   * A workload can be on a network once. The same name in another namespace is another workload, which the cluster
   * rejects.
   */
  #requireNotConnected(workload: string, netnsId: string, network: NetworkRecord): void {
    if (!this.#ownOf(workload).some((each) => each.netnsId === netnsId && each.networkId === network.id)) return
    throw new OvlError("already_connected", `workload ${workload}: on network ${network.name} already`, {
      kind: "conflict",
      hint: "`ovl endpoint ls` lists the endpoints of each network",
    })
  }

  /** True if another endpoint of the same workload already has the plain name. */
  #isNameInUse(workload: string, netnsId: string): boolean {
    const folded = foldName(workload)
    return this.#ownOf(workload).some((each) => foldName(each.name) === folded && each.netnsId === netnsId)
  }

  /** An additional endpoint inherits the aliases of the workload's other endpoints. */
  #aliasesOf(workload: string, netnsId: string): string[] {
    const others = this.#ownOf(workload).filter((each) => each.netnsId === netnsId)
    return others.find(({ aliases }) => aliases)?.aliases ?? []
  }

  async #create(
    specs: EndpointSpec[],
    egress: { index: number; ifname: string; ipv6: boolean } | null,
  ): Promise<EndpointRecord[]> {
    const { replica, pendingRemovals, random, tunnel } = this.#o
    const networkIds = [...new Set(specs.map((spec) => spec.networkId))]
    await tunnel?.prepare(networkIds)
    // All endpoints of the network must be known before its first local endpoint is programmed.
    const release = await replica.holdNetworks(networkIds)
    // A pending removal may still hold the requested name.
    if (pendingRemovals.size > 0) await pendingRemovals.send()
    let reserved: Egress | null = null
    let ports: { release: () => void } | null = null
    try {
      reserved = egress ? this.#egress.reserve(egress.ifname, egress.ipv6) : null
      const wanted = specs.map((spec, index) => ({
        ...spec,
        id: randomHex(random, 64),
        egress: index === egress?.index ? reserved : null,
      }))
      ports = this.#capacity.reserve(wanted)
      const records = await this.#records.create(wanted, () => this.#egress.reportSubnet(reserved))
      await tunnel?.awaitHandshakes(networkIds)
      return records
    } finally {
      ports?.release()
      if (reserved) this.#egress.release(reserved)
      release()
    }
  }
}

/** Left out without aliases, because an older server rejects the field. */
function aliasesField(aliases: string[]): Pick<EndpointSpec, "aliases"> {
  return aliases.length > 0 ? { aliases } : {}
}

function portsWithoutEgress(workload: string, networks: readonly NetworkRecord[]): OvlError {
  const why = `${networks.map(({ name }) => name).join(", ")} ${networks.length > 1 ? "are" : "is"} internal`
  return new OvlError("port_without_egress", `cannot publish ports of ${workload}: ${why}`, {
    kind: "invalid",
    hint: "connect it to a network that is not --internal",
  })
}

function portsWithEgressOff(workload: string): OvlError {
  return new OvlError("port_without_egress", `cannot publish ports of ${workload}: they need an egress interface`, {
    kind: "invalid",
    hint: "leave out --no-egress",
  })
}

function portsWithoutIpv6(workload: string, networks: readonly NetworkRecord[]): OvlError {
  const why = `${networks.map(({ name }) => name).join(", ")} ${networks.length > 1 ? "have" : "has"} no IPv6 egress`
  return new OvlError("port_without_egress", `cannot publish IPv6 ports of ${workload}: ${why}`, {
    kind: "invalid",
    hint: "connect it to a network that has an IPv6 subnet and is not --internal, on a host with IPv6",
  })
}

function requestedOn(network: NetworkRecord, address: string | null | undefined): string | null {
  return address == null ? null : withoutPrefix(address, network.subnets)
}
