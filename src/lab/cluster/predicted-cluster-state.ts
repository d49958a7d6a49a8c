/** Predicts the cluster state of a new lab. Ids, and the MACs and names derived from them, are placeholders. */
import { VNI_FIRST } from "../../base/limits.ts"
import { type Family, familyOf, subnetContains, parseIp, parseSubnet, bareIp } from "../../model/addresses/ip.ts"
import { ClusterState, type Change, changeOf } from "../../model/cluster-state.ts"
import type { Plural, RecordOf } from "../../model/resources.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { addressPools, allocate, type NetworkCursor, NEW_CURSOR } from "../../model/addresses/ipam.ts"
import { macOfAddress, macOfName } from "../../model/addresses/mac.ts"
import { DEFAULT_TENANT } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { parseWorkloadPorts } from "../../model/ports/sources.ts"
import { mergeRanges, rangeOf } from "../../model/addresses/address-ranges.ts"
import { chooseSubnet, DEFAULT_PREFIX } from "../../model/addresses/subnet-choice.ts"
import { validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { nextEgressAddress } from "../../overlay/egress-ipv4.ts"
import { isDefaultRoute, isWayOut, parseRoute, routerRoutes, routesOn } from "../../model/routing/router-routes.ts"
import { assignAddresses } from "./addresses.ts"
import { routesAtStart } from "./steps.ts"
import { interfacesOf, type LabHost, type Topology } from "../topology.ts"
import { tunnelAddress } from "../../model/tunnel/addresses.ts"
import { networkSettings } from "../../model/networks/network-settings.ts"
import { endpointNameOf, namespaceOf, ownName } from "../tenants.ts"

export const EGRESS_BRIDGE_ADDRESS = "172.18.0.1/16"
export const CREATED = "1970-01-01T00:00:00Z"

export function idOf(kind: string, name: string): string {
  return Bun.SHA256.hash(`${kind} ${name}`, "hex")
}

/**
 * Predicts the records of nodes, networks and endpoints. Networks and endpoints have the lab's names, and all belong to
 * the tenant `default`.
 */
export function predictRecords(topology: Topology) {
  const nodes = topology.hosts.map((host, at) => ({ ...nodeRecord(topology, host), tunnel: tunnelRecord(at + 1) }))
  const networks = networkRecords(topology)
  return { nodes, networks, endpoints: endpointRecords(topology, networks) }
}

/** Builds a cluster state from the records, with every node marked alive. */
export function clusterStateOf(records: { [P in Plural]?: readonly RecordOf<P>[] }): ClusterState {
  const clusterState = new ClusterState()
  const changes = Object.entries(records).flatMap(([plural, all]) =>
    all.map((value) => changeOf(plural as Plural, value.id, value)),
  )
  const leases = (records.nodes ?? []).map(({ id }): Change => ({ type: "alive", id, value: true }))
  clusterState.apply({ revision: 1, snapshot: true, changes: [...changes, ...leases] })
  return clusterState
}

/** Returns a placeholder tunnel record. The preview shows only its address, and only for secure networks. */
function tunnelRecord(number: number): NodeRecord["tunnel"] {
  return { address: tunnelAddress(number), publicKey: "", nextKey: null, instance: "", rotating: false }
}

export function nodeRecord(topology: Pick<Topology, "name">, { name, address, role, mtu }: LabHost): NodeRecord {
  return {
    id: idOf("node", `${topology.name} ${name}`),
    name,
    address: bareIp(address),
    peerAddress: null,
    role,
    voter: role === "server",
    state: "member",
    version: "",
    underlayMtu: mtu,
    bootId: "",
    joined: CREATED,
  }
}

/** Assigns VNIs and subnets like the cluster, in the order of the file. */
function networkRecords(topology: Topology): NetworkRecord[] {
  const vnis = new Set(topology.networks.map((spec) => spec.vni))
  const requested = topology.networks.flatMap((spec) => validateSubnets(spec)?.subnets ?? [])
  const taken = [mergeRanges(requested.map(({ subnet }) => rangeOf(subnet)))]
  const hosts = mergeRanges(topology.hosts.map(({ address }) => rangeOf(address)))
  let vni = VNI_FIRST
  let from = 0
  return topology.networks.map((spec): NetworkRecord => {
    while (vnis.has(vni)) vni++
    let chosen = validateSubnets(spec)
    if (chosen === null) {
      const { subnet } = chooseSubnet({ family: 4, prefix: DEFAULT_PREFIX[4], from }, { taken, foreign: [], hosts })
      from = rangeOf(subnet)[1] + 1
      chosen = withDefaultSubnet(spec, subnet)
    }
    return {
      id: idOf("network", `${topology.name} ${spec.name}`),
      name: spec.name,
      tenant: DEFAULT_TENANT,
      vni: spec.vni ?? vni++,
      ...networkSettings(spec, chosen),
      secure: spec.secure ?? false,
      created: CREATED,
    }
  })
}

function endpointRecords(topology: Topology, networks: NetworkRecord[]): EndpointRecord[] {
  const addresses = new Addresses()
  const egressLast = new Map<string, string>()
  return assignAddresses(topology, [], []).flatMap((workload) => {
    const own = interfacesOf(workload).map(({ network: name, address, address6, mac }) => {
      const network = networks.find((each) => each.name === name)!
      const [ip, ip6] = addresses.choose(network, [address, address6])
      return { network, ip, ip6, mac }
    })
    const joined = own.map(({ network }) => network)
    const given = routesAtStart(workload).map(parseRoute)
    const wayOut = given.some(isDefaultRoute) ? undefined : own.find(isWayOut)
    return own.map((each, at): EndpointRecord => {
      const { network, ip, ip6, mac } = each
      const id = idOf("endpoint", `${topology.name} ${workload.name} ${network.name}`)
      const byRouter = each === wayOut ? routerRoutes(each) : []
      const isExit = each === wayOut && byRouter.length === 0
      const egressIp = isExit ? nextEgressOf(egressLast, workload.host) : null
      return {
        id,
        networkId: network.id,
        nodeId: idOf("node", `${topology.name} ${workload.host}`),
        workload: workload.name,
        name: endpointNameOf(workload, network.name, at === 0),
        ip: ip === undefined ? null : `${ip}/${prefixOf(network, ip)}`,
        ip6: ip6 === undefined ? null : `${ip6}/${prefixOf(network, ip6)}`,
        mac:
          mac ??
          (ip === undefined
            ? macOfName(ownName(workload), ownName({ ...workload, name: network.name }))
            : macOfAddress(ip)),
        ifname: `eth${at}`,
        netns: namespaceOf(workload),
        netnsId: null,
        origin: "run",
        egress:
          egressIp === null
            ? null
            : { ifname: `eth${own.length}`, ip: egressIp, gateway: bareIp(EGRESS_BRIDGE_ADDRESS) },
        routes: [...routesOn(network, joined, given), ...byRouter],
        ports: isExit ? parseWorkloadPorts(workload) : [],
        state: "up",
        created: CREATED,
      }
    })
  })
}

function nextEgressOf(last: Map<string, string>, host: string): string {
  const address = nextEgressAddress(EGRESS_BRIDGE_ADDRESS, last.get(host) ?? null, new Set())
  last.set(host, address)
  return address
}

function prefixOf({ subnets }: NetworkRecord, ip: string): number {
  const own = subnets.map(({ subnet }) => parseSubnet(subnet)).find((subnet) => subnetContains(subnet, parseIp(ip)!))
  return own?.prefix ?? 0
}

/** Allocates the addresses that the topology leaves to the cluster. */
class Addresses {
  readonly #cursors = new Map<string, NetworkCursor>()

  /** Returns one address per family of the network: the requested one, or the next free one. */
  choose(network: NetworkRecord, requested: readonly (string | null)[]): string[] {
    const families = new Set(network.subnets.map(({ subnet }) => familyOf(subnet)))
    return [...families].map((family) => {
      return (
        requested.find((address) => address !== null && familyOf(address) === family) ?? this.#next(network, family)
      )
    })
  }

  /** Allocates the next address. This happens only in a subnet that the cluster chooses, where none is requested. */
  #next(network: NetworkRecord, family: Family): string {
    const familyPools = addressPools(network).filter(({ subnet }) => subnet.family === family)
    const found = allocate(familyPools, this.#cursors.get(network.id) ?? NEW_CURSOR, () => false)
    this.#cursors.set(network.id, found.cursors)
    return found.address
  }
}
