/**
 * The decision that creates endpoints: the address, MAC and name of each, the conflicts with existing ones, and the
 * comparisons that must still hold at the commit.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import { type Family, familyOf, parseIpv4 } from "../../model/addresses/ip.ts"
import { type EndpointRecord, labelsAndHealthOf } from "../../model/endpoints/endpoint.ts"
import {
  type AddressPool,
  addressPools,
  allocate,
  cursorOf,
  type NetworkCursor,
  poolFor,
  reserve,
  withCursor,
} from "../../model/addresses/ipam.ts"
import { isGuest } from "../../model/endpoints/endpoint-kind.ts"
import { macOfIpv4, macOfIpv6, macOfName } from "../../model/addresses/mac.ts"
import { DEFAULT_TENANT, endpointName, foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { mappingsOverlap, type PortMapping, portTaken } from "../../model/ports/port-mapping.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import { isRouter, routeByItself } from "../../model/routing/router-routes.ts"
import { hostPortsOf } from "../../model/wireguard/client-namespace.ts"
import type { Compare, Operation, Store } from "../../store/store.ts"
import {
  decode,
  entriesWithPrefix,
  put,
  readRecord,
  readVersioned,
  recordByIndex,
  type Unchanged,
  writeRecord,
} from "../records.ts"
import { checkRouterClaim } from "../routing/router-claims.ts"
import { heldBy } from "../services/holders.ts"
import { checkFreeOnNode } from "../services/published-ports.ts"
import type { Decision } from "../transactions.ts"
import {
  addressOutsideSubnets,
  addressTaken,
  addressTakenOver,
  macTaken,
  nameTaken,
  stoppedContainer,
  takeoverHint,
  tooManyNetworks,
} from "./errors.ts"
import { FormerEndpoints, keepsMac } from "./former-endpoints.ts"
import { checkMacNotReserved } from "./macs.ts"
import { type Changes, endpointRecord, type WorkloadName } from "./removal.ts"
import { reservationAt, wasTakenFrom } from "./reservations.ts"
import * as keys from "../../model/store/keys.ts"
import { versionedNodeInCluster } from "../nodes/nodes.ts"
import type { EndpointSpec } from "../cluster.ts"
import { checkMayJoinNetwork } from "../nodes/tunnels.ts"
import { recordKey } from "../../model/resources.ts"
import { notFound } from "../../model/lookup.ts"
import { sharesUnchanged, StockCheck } from "./stocks.ts"

/** How many MACs are tried for an endpoint without an IPv4 address. The chance of a collision is one in millions. */
const MAC_ATTEMPTS_MAX = 16

/** A validated request for an endpoint. */
export interface EndpointRequest {
  id: string
  spec: EndpointSpec
  /** Requested addresses as canonical text, at most one of each family. */
  addresses: string[]
  mac: string | null
}

interface ChosenAddress {
  pool: AddressPool
  address: string
}

/** The addresses and MACs that one decision has allocated on a network, and the stored state that it started from. */
interface NetworkAllocation {
  network: NetworkRecord
  pools: AddressPool[]
  cursor: NetworkCursor
  sameCursor: Unchanged
  stocks: StockCheck
  /** Ids of new endpoints, by address. */
  addresses: Map<string, string>
  /** Ids of new endpoints, by MAC. */
  macs: Map<string, string>
}

/** Collects the comparisons and operations that create endpoints. An instance serves one decision only. */
export class EndpointCreation {
  readonly #former: FormerEndpoints
  /** The last operation on each key among the removals that precede the creation in the same transaction. */
  readonly #written: Map<string, Operation>
  readonly #compare: Compare[] = []
  readonly #operations: Operation[] = []
  readonly #allocations = new Map<string, NetworkAllocation>()
  readonly #names = new Map<string, { record: WorkloadName; unchanged: Unchanged; created: EndpointRecord[] }>()
  readonly #nodes = new Set<string>()

  /**
   * `earlier` holds removals that precede the creation in the same transaction, together with their own comparisons.
   */
  constructor(
    private readonly store: Store,
    private readonly created: string,
    private readonly earlier: Changes = { compare: [], operations: [] },
  ) {
    this.#former = new FormerEndpoints(store)
    this.#written = new Map(earlier.operations.flatMap((each) => ("key" in each ? [[each.key, each]] : [])))
  }

  /** Reads a key like `readVersioned`, but as the earlier changes of the transaction leave it. */
  #read<T>(key: string): { value: T | undefined; unchanged: Unchanged } {
    const written = this.#written.get(key)
    if (!written) return readVersioned<T>(this.store, key)
    return { value: written.op === "put" ? decode<T>(written) : undefined, unchanged: { key, modRevision: 0 } }
  }

  #reservationAt(networkId: string, address: string): ReservationRecord | undefined {
    const isEnded = this.#written.has(keys.reservedAddressKey(networkId, address))
    return isEnded ? undefined : reservationAt(this.store, networkId, address)
  }

  /**
   * Decides the creation of all requested endpoints. Requested addresses are reserved first, and then former ones, so
   * that none of them is allocated to another endpoint of the same call.
   */
  decide(requests: EndpointRequest[]): Decision<EndpointRecord[]> {
    const byId = new Map<string, EndpointRecord>()
    for (const request of requests) for (const address of request.addresses) this.#reserveAddress(request, address)
    const completed = requests.map((request) => this.#withFormer(request))
    for (const request of completed) byId.set(request.id, this.#create(request, this.#chooseAddresses(request)))
    for (const { spec } of requests) this.#checkTunnel(spec)
    for (const { network, cursor, sameCursor } of this.#allocations.values()) {
      this.#compare.push(sameCursor, { key: recordKey("networks", network.id), exists: true })
      this.#operations.push(put(sameCursor.key, cursor))
    }
    for (const [key, { record, unchanged }] of this.#names) {
      this.#compare.push(unchanged)
      this.#operations.push(put(key, record))
    }
    return {
      compare: [
        ...this.earlier.compare,
        sharesUnchanged(this.store),
        ...this.#compare.filter((each) => !("key" in each && this.#written.has(each.key))),
      ],
      operations: [...this.earlier.operations, ...this.#operations],
      result: requests.map((request) => byId.get(request.id)!),
    }
  }

  #allocationFor(networkId: string): NetworkAllocation {
    const known = this.#allocations.get(networkId)
    if (known) return known
    const network = readRecord(this.store, "networks", networkId)
    const { value: cursor, unchanged } = this.#read<NetworkCursor>(keys.addressCursorKey(networkId))
    if (!network || !cursor) throw notFound("network", networkId)
    const pools = addressPools(network)
    const stored = { network, pools, cursor, sameCursor: unchanged, stocks: new StockCheck(this.store, network) }
    const allocation = { ...stored, addresses: new Map(), macs: new Map() }
    this.#allocations.set(networkId, allocation)
    return allocation
  }

  #reserveAddress(request: EndpointRequest, address: string): void {
    const allocation = this.#allocationFor(request.spec.networkId)
    const { network, pools, cursor } = allocation
    const pool = poolFor(pools, address)
    if (!pool) throw addressOutsideSubnets(address, network)
    const ownRoute = request.spec.routes?.find(({ via }) => via === address)
    if (ownRoute) throw routeByItself(ownRoute)
    const reserved = reserve(pool, cursorOf(cursor, pool), address)
    const owner = this.#ownerOf(allocation, address)
    if (owner !== undefined) {
      const held = readRecord(this.store, "endpoints", owner)
      throw addressTaken(address, network, this.#nameOf(owner), held && takeoverHint(this.store, [held], network.id))
    }
    const service = recordByIndex(this.store, "services", keys.vipKey(network.id, address))
    if (service) throw heldBy(service, addressTaken(address, network, `service ${service.name}`))
    const reservation = this.#reservationAt(network.id, address)
    if (reservation && reservation.nodeId !== request.spec.nodeId)
      throw addressTaken(address, network, stoppedContainer(this.store, reservation))
    if (wasTakenFrom(this.store, request.spec.nodeId, network.id, address)) throw addressTakenOver(address, network)
    // An endpoint that works already has its address from its own node's stock, or from changes that the store has lost.
    if (!request.spec.inUse) allocation.stocks.requireFree(address)
    allocation.cursor = withCursor(cursor, pool, reserved)
    allocation.addresses.set(address, request.id)
  }

  /** Fills what the request leaves open with the free values of its name's former endpoint, and reserves the addresses. */
  #withFormer(request: EndpointRequest): EndpointRequest {
    const { spec } = request
    const former = this.#former.of(spec)
    if (!former) return request
    const allocation = this.#allocationFor(spec.networkId)
    const addresses = former.addresses
      .filter((address) => !request.addresses.some((each) => familyOf(each) === familyOf(address)))
      .filter((address) => !this.#isTaken(allocation, spec, address))
    if (!isGuest(spec) && !keepsMac(former, [...request.addresses, ...addresses], request.mac)) return request
    for (const address of addresses) this.#reserveAddress(request, address)
    const mac = former.mac && !this.#read(keys.macKey(spec.networkId, former.mac)).value ? former.mac : null
    return { ...request, addresses: [...request.addresses, ...addresses], mac: request.mac ?? mac }
  }

  #ownerOf({ network, addresses }: NetworkAllocation, address: string): string | undefined {
    return addresses.get(address) ?? this.#read<string>(keys.addressKey(network.id, address)).value
  }

  /**
   * Chooses one address of each family that the network has, IPv4 first: the requested address, or the next free one.
   */
  #chooseAddresses(request: EndpointRequest): ChosenAddress[] {
    const allocation = this.#allocationFor(request.spec.networkId)
    const families = new Set(allocation.pools.map(({ subnet }) => subnet.family))
    return [...families].map((family) => {
      const address = request.addresses.find((each) => familyOf(each) === family)
      if (address === undefined) return this.#nextAddress(allocation, family, request)
      return { pool: poolFor(allocation.pools, address)!, address }
    })
  }

  #nextAddress(allocation: NetworkAllocation, family: Family, { id, spec }: EndpointRequest): ChosenAddress {
    const familyPools = allocation.pools.filter(({ subnet }) => subnet.family === family)
    const isTaken = (address: string) => this.#isTaken(allocation, spec, address)
    try {
      const { pool, address, cursors } = allocate(familyPools, allocation.cursor, isTaken)
      allocation.cursor = cursors
      allocation.addresses.set(address, id)
      return { pool, address }
    } catch (error) {
      throw allocation.stocks.exhausted(asOvlError(error))
    }
  }

  /**
   * Whether the endpoint cannot get the address without asking for it. That holds for a router's address, because the
   * node has already chosen the endpoint's routes.
   */
  #isTaken(allocation: NetworkAllocation, spec: EndpointSpec, address: string): boolean {
    return (
      isRouter(allocation.network, [address]) ||
      spec.routes?.some(({ via }) => via === address) ||
      this.#ownerOf(allocation, address) !== undefined ||
      this.store.get(keys.vipKey(allocation.network.id, address)) !== undefined ||
      this.#reservationAt(allocation.network.id, address) !== undefined ||
      wasTakenFrom(this.store, spec.nodeId, allocation.network.id, address) ||
      allocation.stocks.has(address)
    )
  }

  #create(request: EndpointRequest, chosen: readonly ChosenAddress[]): EndpointRecord {
    const { spec, id } = request
    const allocation = this.#allocationFor(spec.networkId)
    const { network } = allocation
    this.#compareNode(spec.nodeId)
    this.#compare.push(...checkRouterClaim(this.store, spec))
    if (this.store.get(recordKey("endpoints", id)) || this.store.get(recordKey("takeovers", id)))
      throw new OvlError("id_taken", `endpoint ${spec.name}: its id is in use`)
    const endpoint: EndpointRecord = {
      id,
      networkId: network.id,
      nodeId: spec.nodeId,
      ...(network.tenant !== DEFAULT_TENANT && { tenant: network.tenant }),
      workload: spec.workload,
      name: spec.name,
      ip: chosen[0] ? withPrefix(chosen[0]) : null,
      ...(chosen[1] ? { ip6: withPrefix(chosen[1]) } : {}),
      mac: request.mac ?? this.#macFor(allocation, spec.workload, chosen[0]?.address),
      ifname: spec.ifname,
      netns: spec.netns,
      netnsId: spec.netnsId,
      origin: spec.origin,
      egress: spec.egress,
      ...(spec.routes?.length ? { routes: spec.routes } : {}),
      ...(spec.bandwidth ? { bandwidth: spec.bandwidth } : {}),
      ...(spec.ports?.length ? { ports: spec.ports } : {}),
      ...(spec.aliases?.length ? { aliases: spec.aliases } : {}),
      ...(spec.moreAliases?.length ? { moreAliases: spec.moreAliases } : {}),
      ...labelsAndHealthOf(spec),
      ...(spec.owner ? { owner: spec.owner } : {}),
      ...(spec.host ? { host: spec.host } : {}),
      state: "up",
      created: this.created,
    }
    this.#reserveMac(endpoint)
    this.#reserveName(endpoint, network)
    this.#reservePorts(endpoint)
    this.#compare.push({ key: recordKey("endpoints", id), exists: false })
    for (const { address } of chosen) this.#compare.push({ key: keys.addressKey(network.id, address), exists: false })
    this.#operations.push(...writeRecord("endpoints", endpoint))
    return endpoint
  }

  /**
   * Derives an endpoint's MAC: 02:42 followed by the IPv4 address. Without an IPv4 address, the MAC is a hash that is
   * free in the network, of the IPv6 address or else of the workload's and the network's names.
   */
  #macFor({ network, macs }: NetworkAllocation, workload: string, address: string | undefined): string {
    const ipv4 = address ? parseIpv4(address) : null
    if (ipv4 !== null) return macOfIpv4(ipv4)
    for (let attempt = 0; attempt < MAC_ATTEMPTS_MAX; attempt++) {
      const mac = address ? macOfIpv6(address, attempt) : macOfName(workload, network.name, attempt)
      if (!macs.has(mac) && !this.#read(keys.macKey(network.id, mac)).value) return mac
    }
    throw new OvlError("macs_exhausted", `workload ${workload}: no free MAC found`, { hint: "choose one with --mac" })
  }

  #checkTunnel({ networkId, nodeId }: EndpointSpec): void {
    const { network } = this.#allocationFor(networkId)
    if (network.secure) checkMayJoinNetwork(versionedNodeInCluster(this.store, nodeId).node, network)
  }

  /** Adds a comparison of the node's record, so that a node that leaves at the same moment gets no endpoint. */
  #compareNode(nodeId: string): void {
    if (this.#nodes.has(nodeId)) return
    const { unchanged } = versionedNodeInCluster(this.store, nodeId)
    this.#nodes.add(nodeId)
    this.#compare.push(unchanged)
  }

  #reserveMac(endpoint: EndpointRecord): void {
    if (!keys.hasMacKey(endpoint)) return
    const { network, macs } = this.#allocationFor(endpoint.networkId)
    checkMacNotReserved(endpoint.mac, network)
    const key = keys.macKey(network.id, endpoint.mac)
    const owner = macs.get(endpoint.mac) ?? this.#read<string>(key).value
    if (owner !== undefined) throw macTaken(endpoint.mac, network, this.#nameOf(owner))
    macs.set(endpoint.mac, endpoint.id)
    this.#compare.push({ key, exists: false })
  }

  /**
   * Reserves the workload's name, which belongs to one node while the workload has an endpoint. One endpoint is named
   * like the workload, and further endpoints `<workload>.<network>`. These qualified names are not reserved, because an
   * exact name takes precedence over them.
   */
  #reserveName(endpoint: EndpointRecord, network: NetworkRecord): void {
    const { workload, name } = endpoint
    const qualified = foldName(endpointName(workload, network.name, false))
    const exact = foldName(name) === foldName(workload)
    if (!exact && foldName(name) !== qualified) {
      const hint = `use ${workload} or ${endpointName(workload, network.name, false)}`
      throw new OvlError("name_invalid", `endpoint name ${name}: does not belong to workload ${workload}`, { hint })
    }
    const reservation = this.#nameReservation(keys.workloadKey(network.tenant, workload), endpoint.nodeId)
    const others = reservation.record.endpointIds.map((id) => this.#endpointOf(reservation.created, id))
    if (
      reservation.record.nodeId !== endpoint.nodeId ||
      others.some((other) => foldName(other.name) === foldName(name))
    ) {
      throw nameTaken(name, this.store, reservation.record.nodeId, takeoverHint(this.store, others, network.id))
    }
    if (others.length >= NETWORKS_PER_WORKLOAD_MAX) throw tooManyNetworks(workload)
    reservation.record.endpointIds.push(endpoint.id)
    reservation.created.push(endpoint)
  }

  /**
   * Reserves the endpoint's published ports, which are unique on a node. The node itself checks for conflicts with
   * other programs' sockets.
   */
  #reservePorts(endpoint: EndpointRecord): void {
    const { id, nodeId, tenant } = endpoint
    const ports = hostPortsOf(endpoint)
    if (ports.length === 0) return
    checkFreeOnNode(this.store, ports, nodeId)
    const prefix = keys.portsPrefix(nodeId)
    const taken: { mapping: PortMapping; endpointId: string }[] = [...entriesWithPrefix(this.store, prefix)]
      .filter(({ key }) => !this.#written.has(key))
      .map((entry) => ({
        mapping: decode<PortMapping>(entry),
        endpointId: entry.key.slice(entry.key.lastIndexOf("/") + 1),
      }))
    for (const mapping of ports) {
      const other = taken.find((each) => mappingsOverlap(each.mapping, mapping))
      // The WireGuard clients of a network share one port, so an overlap is no conflict for them.
      if (other && !endpoint.owner?.server)
        throw portTaken(
          mapping,
          other.endpointId === id ? "the same endpoint" : this.#ownerOfPort(other.endpointId, tenant),
        )
      taken.push({ mapping, endpointId: id })
      const key = keys.portKey(nodeId, mapping, id)
      this.#compare.push({ key, exists: false })
      this.#operations.push(put(key, mapping))
    }
  }

  #nameReservation(key: string, nodeId: string) {
    return this.#names.getOrInsertComputed(key, () => {
      const { value, unchanged } = this.#read<WorkloadName>(key)
      return { record: value ?? { nodeId, endpointIds: [] }, unchanged, created: [] }
    })
  }

  #endpointOf(created: EndpointRecord[], id: string): EndpointRecord {
    return created.find((endpoint) => endpoint.id === id) ?? endpointRecord(this.store, id)
  }

  #ownerOfPort(endpointId: string, tenant: string | undefined): string {
    const owner = readRecord(this.store, "endpoints", endpointId)
    return owner && owner.tenant !== tenant ? "a workload of another tenant" : this.#nameOf(endpointId)
  }

  #nameOf(endpointId: string): string {
    return readRecord(this.store, "endpoints", endpointId)?.name ?? "another endpoint of the same call"
  }
}

function withPrefix({ address, pool }: ChosenAddress): string {
  return `${address}/${pool.subnet.prefix}`
}
