/**
 * Creates this node's endpoints. The cluster assigns name and address in one transaction, then this
 * kernel is programmed, then the call waits until every live node of the network has the endpoint's rows. When a step
 * fails, the earlier ones are undone.
 */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { KeyedQueue } from "../../base/keyed-queue.ts"
import { randomHex } from "../../base/random.ts"
import { bareIp, canonicalIp } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { addressesOf, type Egress, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { containerNameOf } from "../../model/endpoints/reservation.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isIpv6Only, type PortMapping } from "../../model/ports/port-mapping.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import { addressTaken } from "../../cluster/endpoints/errors.ts"
import { withTenant } from "../../model/tenants/tenant-hints.ts"
import { DEFAULT_TENANT, tenantOf } from "../../model/tenants/tenant.ts"
import type { AgentContext } from "../components.ts"
import type { FormerAddress, FormerAddresses } from "../reservations/former-addresses.ts"
import { reclaim, type ReclaimOptions } from "../reservations/reclaim.ts"
import type { Reservations } from "../reservations/reservations.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { BridgeCapacity } from "./bridge-capacity.ts"
import { EndpointRecords, type EndpointRecordsOptions } from "./endpoint-records.ts"
import { EgressAddresses, type EgressAddressesOptions } from "./egress-addresses.ts"
import { PortReservations } from "./port-reservations.ts"
import { type Remedy, sendWithRemedies } from "./remedies.ts"
import { UnconfirmedAttaches } from "./unconfirmed-attaches.ts"
import { type LocalCreationOptions, LocalCreation } from "./local-creation.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { renamedTo } from "../../model/endpoints/aliases.ts"
import { yieldedNameOf } from "../../model/workloads/workload-name.ts"

/** The retries, and the pause before each, while a removed endpoint may still hold the name or address. */
const REMOVAL_RETRIES_MAX = 4
const REMOVAL_PAUSE_MS = 100
/**
 * The limit of reclaims for one endpoint. Several may be needed, because other nodes may take a reclaimed address
 * first.
 */
const RECLAIMS_MAX = 32
/** A server that has just returned answers within this time, before the change stream is open again. */
const RETURN_WAIT_MS = 200

type EgressRequest = { index: number; ifname: string; ipv6: boolean } | null
type Identified = EndpointSpec & { id: string }

export interface ContainerOptions {
  former?: FormerAddress
  /** If this is true, the former addresses may be another container's, so they are not used without a server. */
  needsServer?: boolean
  /**
   * Resolves to true if the request certainly comes from the container with this name. It must not reject. Without it,
   * the names in the request count.
   */
  isFrom?: (name: string) => Promise<boolean>
}

export interface EndpointOptions
  extends EndpointRecordsOptions,
    LocalCreationOptions,
    Pick<ReclaimOptions, "requests">,
    Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "random"> {
  dataplane: EndpointRecordsOptions["dataplane"] & EgressAddressesOptions["dataplane"]
  former: Pick<FormerAddresses, "all" | "unused" | "update">
  reservations: Pick<Reservations, "holds">
  /** True if the request comes from a container that has lost this endpoint to a takeover. */
  wasTaken: (spec: EndpointSpec) => boolean
  /**
   * The tunnel is prepared before endpoints are created, and its handshakes are awaited afterwards. It is null with
   * a fake kernel.
   */
  tunnel: Pick<TunnelManager, "prepare" | "awaitHandshakes" | "awaitUnconfirmed"> | null
  /** Waits until the paths to the networks' nodes are chosen. */
  settlePaths: (networkIds: readonly string[]) => Promise<void>
}

export class EndpointAllocator {
  readonly records: EndpointRecords
  readonly egress: EgressAddresses
  readonly ports: PortReservations
  readonly unconfirmed: UnconfirmedAttaches
  readonly #capacity: BridgeCapacity
  readonly #local: LocalCreation
  readonly #reclaiming = new KeyedQueue()

  constructor(private readonly deps: EndpointOptions) {
    const { clusterState } = deps.replica
    this.egress = new EgressAddresses(deps)
    this.records = new EndpointRecords(deps)
    this.unconfirmed = new UnconfirmedAttaches(deps)
    this.ports = new PortReservations({
      endpoints: () => clusterState.endpointsOfNode(deps.nodeId),
      servicePorts: () => [...clusterState.publishedServices.values()].flatMap(({ publish }) => publish),
      listeners: () => deps.kernel.diagnostics.listeningPorts(HOST_NAMESPACE),
      addresses: () => deps.kernel.hostFacts().addresses,
    })
    this.#local = new LocalCreation(deps)
    this.#capacity = new BridgeCapacity(clusterState, deps.nodeId)
  }

  reservePorts(
    { workload, networks, ports }: { workload: string; networks: NetworkRecord[]; ports: PortMapping[] },
    ipv6: boolean,
    areBound = false,
    replaced: readonly EndpointRecord[] = [],
  ) {
    if (!ipv6 && ports.some(isIpv6Only)) throw portsWithoutIpv6(workload, networks)
    return this.ports.reserve({ name: workload, tenant: networks[0]?.tenant }, ports, areBound, replaced)
  }

  /**
   * Creates the endpoints. If addresses that are reserved for stopped containers are in the way, it reclaims them. A
   * workload of `run` gets addresses from the stock while no server answers.
   */
  async create(requested: EndpointSpec[], egress: EgressRequest): Promise<EndpointRecord[]> {
    const specs = requested.map((each) => this.#withClusterName(each))
    const isPossibleHere = () => specs.every((each) => kindOf(each) === "workload") && this.#local.hasStock(specs)
    try {
      if (!this.deps.contact.isLost || !isPossibleHere() || (await this.#answers()))
        return await this.#send(specs, () => this.#createInCluster(specs, egress))
    } catch (error) {
      if (asOvlError(error).kind !== "unavailable" || !isPossibleHere()) throw error
    }
    return this.#createHere(specs, egress, () => this.#local.fromStock(specs))
  }

  /** Gives a further endpoint of a workload that has yielded its name the name of the workload's other endpoints. */
  #withClusterName(spec: EndpointSpec): EndpointSpec {
    const { clusterState, nodeId } = this.deps
    const own = clusterState.endpointsOfWorkloadOn(
      nodeId,
      spec.workload,
      clusterState.networks.get(spec.networkId)?.tenant,
    )
    const other = own.find((each) => each.netns === spec.netns && yieldedNameOf(each) === spec.workload)
    return other && kindOf(spec) === "workload" ? renamedTo(spec, other.workload) : spec
  }

  /** Resolves to whether a leader that counts as lost has returned. */
  async #answers(): Promise<boolean> {
    const { contact, cluster, clock } = this.deps
    const call = contact.call(() => cluster.updateEndpoints([]))
    const isAnswered = call.then(
      () => true,
      (error) => asOvlError(error).kind !== "unavailable",
    )
    return (await waitAtMost(clock, RETURN_WAIT_MS, isAnswered)) ?? false
  }

  /**
   * Fails if the cluster would refuse `create` after the removal of the workload's present endpoints. It reclaims
   * addresses like `create`.
   */
  async checkReplacement(specs: EndpointSpec[]): Promise<void> {
    const { cluster, contact, pendingRemovals, tunnel } = this.deps
    await this.#send(specs, async () => {
      await tunnel?.prepare(specs.map((spec) => spec.networkId))
      if (pendingRemovals.size > 0) await pendingRemovals.send()
      return contact.call(() => cluster.checkReplacement(specs))
    })
  }

  /** Sends a request until it succeeds or no remedy is left. The caller's `fallbacks` change what `send` asks for. */
  #send<T>(specs: EndpointSpec[], send: () => Promise<T>, fallbacks: Remedy[] = []): Promise<T> {
    const hadRemovals = this.deps.pendingRemovals.size > 0
    let unlock: (() => void) | undefined
    // The report of a removal can fail just before the server answers again, and an attach that timed out may be carried
    // out only after its removal. Each try sends the pending removals first.
    const awaitRemovals: Remedy = {
      isFor: ({ kind }) => kind === "conflict" && hadRemovals,
      apply: () => sleep(this.deps.clock, REMOVAL_PAUSE_MS),
      uses: REMOVAL_RETRIES_MAX,
    }
    const reclaimAddress: Remedy = {
      isFor: ({ code }) => code === "address_taken" || code === "addresses_exhausted",
      apply: async (refusal) => {
        // Creations on one network reclaim one after another, so that each gets the address that it has reclaimed.
        unlock ??= await this.#reclaiming.lock(specs[0]!.networkId)
        await reclaim(this.deps, specs, refusal)
      },
      uses: RECLAIMS_MAX * specs.length,
    }
    return sendWithRemedies(send, [awaitRemovals, ...fallbacks, reclaimAddress]).finally(() => unlock?.())
  }

  /**
   * Creates the endpoint of a container, with its `former` addresses if it asks for no others and they are free. Needs
   * no server for addresses that this node holds. Other hosts then keep their names and rules for these addresses, so
   * only the container with that name gets them.
   */
  async createForContainer(spec: EndpointSpec, egress: EgressRequest, options: ContainerOptions) {
    const { takeOver, ...withoutTakeover } = spec
    // A restart policy must not take the endpoint back from a replacement whose host is just booting too.
    const wasTaken = takeOver !== undefined && this.deps.wasTaken(spec)
    try {
      return await this.#createWithFormerAddresses(wasTaken ? withoutTakeover : spec, egress, options)
    } catch (error) {
      if (!(error instanceof OvlError)) throw error
      const refusal = wasTaken && error.code === "address_taken" ? lostToTakeover(takeOver, error) : error
      throw withTenantInHint(refusal, tenantOf(this.deps.clusterState.networks.get(spec.networkId) ?? {}))
    }
  }

  #createWithFormerAddresses(
    spec: EndpointSpec,
    egress: EgressRequest,
    { former, needsServer = false, isFrom }: ContainerOptions,
  ): Promise<EndpointRecord> {
    const { contact, reservations } = this.deps
    const requested = [spec.ip, spec.ip6].flatMap((each) => (each ? (canonicalIp(each) ?? each) : []))
    const hasRequested = ({ addresses }: FormerAddress) => requested.every((each) => addresses.includes(each))
    const isMeant = (each: FormerAddress) => (requested.length > 0 ? hasRequested(each) : each === former)
    const entry = () => this.deps.former.unused(spec.networkId).find(isMeant)
    const [ip, ip6 = null] = entry()?.addresses ?? []
    let wanted = ip === undefined ? spec : { ...spec, ip, ip6 }
    const isHeld = () => !needsServer && wanted !== spec && [entry()].some((each) => each && reservations.holds(each))
    if (needsServer && !contact.isUp) throw mightSwap()
    // Another node may reclaim the reserved addresses until the endpoint exists.
    const choose = () => (isHeld() ? [wanted] : this.#local.fromStock([spec], [wanted.ip, wanted.ip6]))
    const isPossibleHere = () => isHeld() || (!needsServer && this.#local.hasStock([spec]))
    const names = [former?.name, spec.takeOver, spec.workload].flatMap((each) => (each ? containerNameOf(each) : []))
    const createHere = async () => {
      const name = this.#knownName(entry())
      if (name === undefined || (isFrom ? await isFrom(name) : names.includes(name)))
        return this.#createHere([spec], egress, choose)
      if (requested.length > 0 || !this.#local.hasStock([spec])) throw knownByName(ip!, name, requested.length > 0)
      return this.#createHere([spec], egress, () => this.#local.fromStock([spec]))
    }
    let wasUnavailable = false
    const send = async () => {
      const isLost = wasUnavailable || contact.isLost || (isHeld() && !contact.isUp)
      // During an outage, `choose` refuses a request that needs a server without a wait.
      const isHere = isPossibleHere() ? isLost : contact.isOutage && !(await this.#answers())
      const created = isHere ? createHere() : this.#createInCluster([wanted], egress)
      return (await created)[0]!
    }
    const giveUpFormer: Remedy = {
      isFor: ({ code }) => wanted !== spec && (code === "address_taken" || code === "mac_taken"),
      apply: ({ code }) => {
        const lost = code === "address_taken" && requested.length === 0 && entry()
        // The taken address is forgotten. Otherwise the next container of an engine that does not name its containers
        // would ask for it too.
        if (lost) this.deps.former.update(lost, { addresses: [], reservation: null })
        wanted = spec
      },
      uses: 1,
    }
    const doWithoutServer: Remedy = {
      isFor: ({ kind }) => kind === "unavailable" && isPossibleHere(),
      apply: () => {
        // `contact` stays up if the leader has answered and only the change stream stalls.
        wasUnavailable = true
      },
      uses: 1,
    }
    return this.#send([spec], send, [giveUpFormer, doWithoutServer])
  }

  /** Returns the name by which other hosts may know the entry's addresses. A server of 0.6.0 sends no reservations. */
  #knownName(entry: FormerAddress | undefined): string | undefined {
    const { clusterState, reservations } = this.deps
    if (!entry || clusterState.nodes.size < 2) return undefined
    const stored = [...clusterState.reservationsOf(entry.networkId)].find(
      ({ addresses: [ip] }) => ip === entry.addresses[0],
    )
    return stored?.container ?? (reservations.holds(entry) ? containerNameOf(entry.name) : undefined)
  }

  /**
   * Creates endpoints without a server. `choose` returns the requests with addresses that this node holds, and is
   * called when nothing else can take them before the endpoints exist.
   */
  async #createHere(specs: EndpointSpec[], egress: EgressRequest, choose: () => EndpointSpec[]) {
    const { tunnel, dataplane, replica } = this.deps
    replica.reconnect()
    await tunnel?.prepare(specs.map(({ networkId }) => networkId))
    await dataplane.settled()
    return this.#withResources(choose(), egress, async (wanted) => {
      const endpoints = this.#local.recordsOf(wanted)
      await this.records.createHere(endpoints)
      return endpoints
    })
  }

  async #createInCluster(specs: EndpointSpec[], egress: EgressRequest): Promise<EndpointRecord[]> {
    const { replica, pendingRemovals, tunnel } = this.deps
    const networkIds = [...new Set(specs.map((spec) => spec.networkId))]
    await tunnel?.prepare(networkIds)
    // All endpoints of the network must be known before its first local endpoint is programmed.
    const release = await replica
      .holdNetworks(networkIds)
      .catch((error) => this.deps.contact.call(() => Promise.reject(error)))
    try {
      // A pending removal may still hold the requested name.
      if (pendingRemovals.size > 0) await pendingRemovals.send()
      for (const spec of specs) this.#requireNotUnreported(spec)
      const created = await this.#withResources(specs, egress, (wanted, reserved) =>
        this.records.create(wanted, () => this.egress.reportSubnet(reserved)),
      )
      await this.deps.settlePaths(networkIds)
      const { endpoints, revision, isConfirmed } = created
      const withoutTunnel = (await tunnel?.awaitHandshakes(networkIds)) ?? []
      this.records.reportLagging(endpoints[0]!, withoutTunnel, "has no tunnel yet to")
      this.unconfirmed.record(endpoints, { revision: isConfirmed ? null : revision, withoutTunnel })
      return endpoints
    } finally {
      release()
    }
  }

  /**
   * Refuses an address of an endpoint that no server knows yet. The cluster would grant it, as a node may take its own
   * reserved addresses.
   */
  #requireNotUnreported({ networkId, ip, ip6 }: EndpointSpec): void {
    const { clusterState, nodeId, unreported } = this.deps
    const requested = [ip, ip6].flatMap((each) => (each && canonicalIp(each)) || [])
    for (const other of requested.length > 0 ? clusterState.endpointsOfNode(nodeId) : []) {
      const address =
        other.networkId === networkId &&
        addressesOf(other)
          .map(bareIp)
          .find((each) => requested.includes(each))
      if (address && unreported.has(other.id))
        throw addressTaken(address, clusterState.get("networks", networkId), other.name)
    }
  }

  /** Runs `create` with an id for each endpoint, an egress address and room on the bridges. */
  async #withResources<T>(
    specs: EndpointSpec[],
    egress: EgressRequest,
    create: (wanted: Identified[], reserved: Egress | null) => Promise<T>,
  ): Promise<T> {
    const reserved = egress ? this.egress.reserve(egress.ifname, egress.ipv6) : null
    let ports: { release: () => void } | null = null
    try {
      const wanted = specs.map((spec, index) => ({
        ...spec,
        id: randomHex(this.deps.random, 64),
        egress: index === egress?.index ? reserved : null,
      }))
      ports = this.#capacity.reserve(wanted)
      return await create(wanted, reserved)
    } finally {
      ports?.release()
      if (reserved) this.egress.release(reserved)
    }
  }
}

/** A container runtime prints the hint, and has no notion of tenants. */
function withTenantInHint(error: OvlError, tenant: string): OvlError {
  const { code, message, kind, hint } = error
  return tenant === DEFAULT_TENANT ? error : OvlError.received({ code, message, kind, hint: withTenant(hint, tenant) })
}

function lostToTakeover(name: string, { code, message, kind }: OvlError): OvlError {
  return new OvlError(code, `${message}; it was taken over from this container`, {
    kind,
    hint: `remove the replacement first; if its node has failed: \`ovl endpoint rm ${name}\``,
  })
}

function mightSwap(): OvlError {
  return new OvlError("no_server", "no server answers, and containers that start together might swap addresses", {
    hint: "start them one after the other",
  })
}

function knownByName(ip: string, name: string, isRequested: boolean): OvlError {
  const why = `other hosts know ${ip} as ${name}, and this request may be another container's`
  return new OvlError("no_server", `no server answers, ${why}`, {
    hint: isRequested ? `name the container ${name}, or start a server` : "start the containers one after the other",
  })
}

function portsWithoutIpv6(workload: string, networks: readonly NetworkRecord[]): OvlError {
  const why = `${networks.map(({ name }) => name).join(", ")} ${networks.length > 1 ? "have" : "has"} no IPv6 egress`
  return new OvlError("port_without_egress", `cannot publish IPv6 ports of ${workload}: ${why}`, {
    hint: "connect it to a network that has an IPv6 subnet and is not --internal, on a host with IPv6",
  })
}
