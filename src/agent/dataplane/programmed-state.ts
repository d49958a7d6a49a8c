/**
 * Records the links and rows (FDB and neighbour entries) that this process has put into the kernel, and plans the
 * operations for a change. Their cost depends on the change, not on the size of the network: one more endpoint among
 * 20,000 is three rows.
 */
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  type EgressState,
  HOST_NAMESPACE,
  type NetworkState,
  type PeerState,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { managedNamespace } from "../../model/endpoints/endpoint-kind.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { isOnLoopback } from "../../model/ports/port-mapping.ts"
import { networkMtu } from "../../model/views.ts"
import { localMacsOn, peerOf } from "../../overlay/desired-network.ts"
import {
  changeFlood,
  changePeer,
  isTeardown,
  orderRemovals,
  removeEgress,
  removeEgressPort,
  removeNetwork,
  removePort,
  setRouteLocalnet,
} from "../../overlay/operations.ts"
import { addressingOf, isTunnelled } from "../../model/tunnel/paths.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { vxlanPortOf } from "../../model/tunnel/usage.ts"
import { touches } from "../components.ts"

interface ProgrammedNetwork {
  netns: string
  /** The UDP port of the VXLAN device, which tells whether the network was secure. */
  port: number
  mtu: number
  multicast: boolean
  /** True for a network without a subnet. Its `peers` have no rows, and only count for `flood`. */
  withoutSubnet?: true
  /** The number of endpoints behind each VTEP that receives flooded frames. It is empty unless `multicast` is true. */
  flood: Map<string, number>
  /** The name of each local endpoint's bridge port, by the endpoint's id. */
  ports: Map<string, string>
  /** The FDB and neighbour rows of each remote endpoint, by the endpoint's id. */
  peers: Map<string, PeerState>
}

interface Addressing {
  key: string
  tunnel: string | undefined
  isPlain: boolean
}

/** Reads the MTU of an interface in a workload. Returns undefined if the interface does not exist. */
type MtuOf = (ns: string, ifname: string) => number | undefined

export class ProgrammedState {
  readonly networks = new Map<string, ProgrammedNetwork>()
  /** The name of each local endpoint's port on the egress bridge, by the endpoint's id. */
  readonly egressPorts = new Map<string, string>()
  /** The address of the egress bridge, or null while the bridge does not exist. */
  egressAddress: string | null = null
  /**
   * The IPv6 address of the egress bridge. It stays until the bridge is removed, and with it the rules for the forwarding
   * that was switched on.
   */
  egressIpv6: string | null = null
  /**
   * The ids of the local endpoints whose records have changed since a full reconcile or a periodic check has compared
   * them.
   */
  readonly changedEndpoints = new Set<string>()
  /** The ids of the wanted networks that are in the kernel, but that the last full reconcile has not recorded again. */
  #formerNetworks = new Set<string>()
  #egressMtu = 0
  /** True while the egress bridge routes loopback addresses, which a port that is published on loopback needs. */
  #egressLoopback = false
  /** The addresses that each node had when the FDB and neighbour entries of its endpoints were last written. */
  #nodes = new Map<string, Addressing>()

  constructor(
    private readonly clusterState: ClusterState,
    private readonly nodeId: string,
    private readonly mtuOf: MtuOf,
  ) {}

  /**
   * Forgets the recorded networks, so that a full reconcile can record them again. `kept` are the wanted networks that
   * have their namespace.
   */
  forgetNetworks(kept: Iterable<string>): void {
    this.#formerNetworks = new Set(kept)
    this.networks.clear()
    this.changedEndpoints.clear()
  }

  /** Returns true if the endpoint has its port in the kernel, and its record has not changed since it was compared. */
  isUnchanged({ id, networkId }: EndpointRecord): boolean {
    return this.networks.get(networkId)?.ports.has(id) === true && !this.changedEndpoints.has(id)
  }

  get hasNetworks(): boolean {
    return this.networks.size + this.#formerNetworks.size > 0
  }

  /**
   * Returns the ids of the networks in the kernel. They include those that the last full reconcile had to leave as they
   * were, because their repair has failed or a secure network lacks its tunnel.
   */
  networksInKernel(): string[] {
    const { byNetwork } = this.clusterState.indexOfNode(this.nodeId)
    return [...this.networks.keys(), ...this.#formerNetworks.values().filter((id) => byNetwork.count(id) > 0)]
  }

  /** Records that the network is in the kernel as `state` says. */
  recordNetwork(state: NetworkState): void {
    const ports = new Map([...state.ports].map(([id, port]) => [id, port.device]))
    const peers = new Map<string, PeerState>()
    const flood = new Map<string, number>()
    for (const endpoint of this.clusterState.endpointsOf(state.networkId)) {
      // An endpoint of this node may have the same MAC as a remote one.
      const rows = endpoint.nodeId === this.nodeId ? null : (state.peers.get(endpoint.mac) ?? null)
      const peer = state.withoutSubnet ? peerOf(this.clusterState, this.nodeId, endpoint) : rows
      if (peer) peers.set(endpoint.id, peer)
      if (state.multicast) changeFlood(state.netns, flood, null, peer)
    }
    const { netns, port, mtu, multicast, withoutSubnet } = state
    this.#formerNetworks.delete(state.networkId)
    this.networks.set(state.networkId, { netns, port, mtu, multicast, withoutSubnet, ports, peers, flood })
  }

  recordEgress(state: EgressState | null): void {
    this.egressPorts.clear()
    this.egressAddress = state?.address ?? null
    this.egressIpv6 = state?.ipv6?.address ?? null
    this.#egressMtu = state?.mtu ?? 0
    this.#egressLoopback = state?.loopback ?? false
    for (const [id, port] of state?.ports ?? []) this.egressPorts.set(id, port.device)
  }

  /** Records that the endpoint's ports, on its network's bridge and on the egress bridge, are in the kernel. */
  recordPorts(endpoint: EndpointRecord, device: string, egressDevice: string | null): void {
    this.networks.get(endpoint.networkId)?.ports.set(endpoint.id, device)
    if (egressDevice !== null) this.egressPorts.set(endpoint.id, egressDevice)
    if (endpoint.ports?.some(isOnLoopback)) this.#egressLoopback = true
  }

  recordNodes(): void {
    this.#nodes = new Map(this.clusterState.nodes.values().map((node) => [node.id, this.#addressing(node)]))
  }

  #addressing(node: NodeRecord): Addressing {
    const self = this.clusterState.nodes.get(this.nodeId) ?? node
    const isPlain = !isTunnelled(this.clusterState, { secure: false }, self, node)
    return { key: addressingOf(this.clusterState, node), tunnel: node.tunnel?.address, isPlain }
  }

  /** Returns true if VXLAN devices have to be replaced: this node's address or membership, or a network's port, has changed. */
  needsReconcile(changes: readonly Change[]): boolean {
    if (changes.some(({ type, value }) => type === "network" && value !== null && this.#hasOtherPort(value)))
      return true
    return touches(changes, "node") && this.#hasMoved(this.nodeId)
  }

  /** The port of a network that the last full reconcile has left as it was is unknown. */
  #hasOtherPort(network: NetworkRecord): boolean {
    const programmed = this.networks.get(network.id)
    return programmed ? programmed.port !== vxlanPortOf(network) : this.#formerNetworks.has(network.id)
  }

  /** Returns true if the frames to some node go to another VTEP now. */
  hasNewPaths(changes: readonly Change[]): boolean {
    return touches(changes, "node") && this.#nodes.keys().some((id) => this.#hasMoved(id))
  }

  #hasMoved(id: string): boolean {
    const before = this.#nodes.get(id)
    const node = this.clusterState.nodes.get(id)
    if (before === undefined) return false
    if (node === undefined) return true
    const now = this.#addressing(node)
    if (before.key !== now.key || before.isPlain !== now.isPlain) return true
    // All nodes get tunnel addresses at once, usually before any row needs them.
    return before.tunnel !== now.tunnel && this.#hasTunnelledEndpoint(node)
  }

  #hasTunnelledEndpoint(node: NodeRecord): boolean {
    const self = this.clusterState.nodes.get(this.nodeId) ?? node
    return this.clusterState.endpointsOfNode(node.id).some(({ networkId }) => {
      const network = this.clusterState.networks.get(networkId)
      return network !== undefined && isTunnelled(this.clusterState, network, self, node)
    })
  }

  /** Returns the operations that give these networks the MTU that follows from their nodes' underlays now. */
  #followMtus(networkIds: Iterable<string>): Operation[] {
    const operations: Operation[] = []
    for (const id of networkIds) {
      const programmed = this.networks.get(id)
      // The network may have been removed with its last port.
      if (!programmed) continue
      const network = this.clusterState.networks.get(id)
      const mtu = network ? networkMtu(this.clusterState, network, this.nodeId) : programmed.mtu
      const { netns, ports } = programmed
      if (mtu === programmed.mtu) continue
      const pairs = [...ports].map(([id, port]) => this.#pairOf(id, port, ({ ifname }) => ifname))
      operations.push(...this.#resize({ ns: netns, devices: [BRIDGE_NAME, VXLAN_NAME], pairs }, programmed.mtu, mtu))
      programmed.mtu = mtu
    }
    return operations
  }

  #followEgressMtu(): Operation[] {
    const mtu = this.clusterState.nodes.get(this.nodeId)?.underlayMtu
    const before = this.#egressMtu
    if (this.egressAddress === null || mtu === undefined || mtu === before) return []
    const pairs = [...this.egressPorts].map(([id, port]) => this.#pairOf(id, port, ({ egress }) => egress?.ifname))
    this.#egressMtu = mtu
    return this.#resize({ ns: HOST_NAMESPACE, devices: [EGRESS_BRIDGE_NAME], pairs }, before, mtu)
  }

  #pairOf(id: string, port: string, nameOf: (endpoint: EndpointRecord) => string | undefined) {
    const endpoint = this.clusterState.endpoints.get(id)
    return { port, netns: endpoint ? managedNamespace(endpoint) : null, ifname: endpoint && nameOf(endpoint) }
  }

  /**
   * Plans a new MTU for a bridge. Senders grow last and shrink first, so that no frame is larger than the next device accepts. An interface with
   * another MTU than ovl's keeps it. A pair whose interface is being moved or renamed is left to a reconcile.
   */
  #resize({ ns, devices, pairs }: ResizedBridge, before: number, mtu: number): Operation[] {
    const set = (ns: string, name: string): Operation => ({ op: "link-set", ns, name, mtu })
    const outside = devices.map((name) => set(ns, name))
    const inside: Operation[] = []
    for (const { netns, ifname, port } of pairs) {
      const found = netns !== null && ifname ? this.mtuOf(netns, ifname) : undefined
      if (found !== undefined) outside.push(set(ns, port))
      if (found === before) inside.push(set(netns!, ifname!))
    }
    return mtu > before ? [...outside, ...inside] : [...inside, ...outside]
  }

  /**
   * Call this after the cluster state has applied the changes. Returns the operations for them, and records their
   * result.
   */
  operationsFor(changes: readonly Change[]): Operation[] {
    // Removals come first, because within one revision an address may move from one endpoint to another.
    const gone: Operation[] = []
    // The MTU of a network depends on the nodes that have endpoints on it.
    const touched = new Set<string>()
    for (const change of changes)
      if (change.type === "endpoint" && change.value === null) gone.push(...this.#endpointGone(change.id, touched))
    const operations = orderRemovals(gone)
    // After a change of paths, the rows of any remote endpoint may have to move.
    const changed = this.hasNewPaths(changes)
      ? [...this.networks.keys()].flatMap((id) => [...this.clusterState.endpointsOf(id)])
      : changes.flatMap(({ type, value }) => (type === "endpoint" && value ? value : []))
    if (gone.some(isTeardown)) {
      changed.push(...this.#unpinnedPeers(touched))
      operations.push(...this.#followLoopback())
    }
    for (const [networkId, endpoints] of Map.groupBy(changed, ({ networkId }) => networkId)) {
      // The endpoints of a newly followed network arrive before the network is in the kernel.
      if (!this.networks.has(networkId)) continue
      touched.add(networkId)
      for (const operation of this.#endpointsChanged(networkId, endpoints)) operations.push(operation)
    }
    const isNodeChange = touches(changes, "node")
    if (isNodeChange) this.recordNodes()
    operations.push(...this.#followMtus(isNodeChange ? this.networks.keys() : touched))
    return isNodeChange ? [...operations, ...this.#followEgressMtu()] : operations
  }

  get hasEgressLoopback(): boolean {
    return this.#egressLoopback
  }

  /** Switches route_localnet off after the last port that was published on loopback. */
  #followLoopback(): Operation[] {
    if (!this.#egressLoopback || this.egressAddress === null) return []
    const { publishers } = this.clusterState.indexOfNode(this.nodeId)
    this.#egressLoopback = publishers.values().some(({ ports }) => ports?.some(isOnLoopback))
    return this.#egressLoopback ? [] : [setRouteLocalnet(false)]
  }

  /** Returns the remote endpoints that have shared their MAC with a local endpoint, which may be gone now. */
  #unpinnedPeers(networkIds: Iterable<string>): EndpointRecord[] {
    const ids: string[] = []
    for (const networkId of networkIds)
      for (const [id, { pinned }] of this.networks.get(networkId)?.peers ?? []) if (!pinned) ids.push(id)
    return ids.flatMap((id) => this.clusterState.endpoints.get(id) ?? [])
  }

  #endpointsChanged(networkId: string, endpoints: readonly EndpointRecord[]): Operation[] {
    const network = this.networks.get(networkId)
    if (!network) return []
    const hasRemote = endpoints.some(({ nodeId }) => nodeId !== this.nodeId)
    const localMacs = hasRemote ? localMacsOn(this.clusterState, this.nodeId, networkId) : undefined
    return endpoints.flatMap((endpoint) => {
      const before = network.peers.get(endpoint.id) ?? null
      const after = peerOf(this.clusterState, this.nodeId, endpoint, localMacs)
      if (after) network.peers.set(endpoint.id, after)
      else network.peers.delete(endpoint.id)
      return changePeers(network, before, after)
    })
  }

  /** Returns the operations that remove an endpoint's ports or rows, and adds its network to `touched`. */
  #endpointGone(id: string, touched: Set<string>): Operation[] {
    const operations: Operation[] = []
    for (const [networkId, network] of this.networks) {
      const peer = network.peers.get(id)
      if (peer || network.ports.has(id)) touched.add(networkId)
      if (peer) {
        network.peers.delete(id)
        operations.push(...changePeers(network, peer, null))
      }
      if (network.ports.has(id)) operations.push(...this.#portGone(networkId, network, id))
    }
    return [...operations, ...this.egressPortGone(id)]
  }

  #portGone(networkId: string, network: ProgrammedNetwork, id: string): Operation[] {
    const device = network.ports.get(id)!
    network.ports.delete(id)
    if (network.ports.size > 0) return removePort(network.netns, { device })
    this.networks.delete(networkId)
    return removeNetwork(network.netns, [device, VXLAN_NAME, BRIDGE_NAME])
  }

  /** Returns the operations that remove an endpoint's egress port, if it has one. */
  egressPortGone(id: string): Operation[] {
    const device = this.egressPorts.get(id)
    if (device === undefined) return []
    this.egressPorts.delete(id)
    if (this.egressPorts.size > 0 || this.clusterState.publishedServices.size > 0) return removeEgressPort({ device })
    this.egressAddress = null
    this.egressIpv6 = null
    return removeEgress([device])
  }
}

/** The links whose MTU changes together: a bridge's own devices, and each port with its workload's interface. */
interface ResizedBridge {
  ns: string
  devices: readonly string[]
  pairs: readonly { port: string; netns: string | null; ifname?: string }[]
}

/**
 * Plans the FDB and neighbour entries for a change of one remote endpoint. On a multicast network, the first and last
 * endpoint of a node also change the list of flooded VTEPs.
 */
function changePeers(network: ProgrammedNetwork, before: PeerState | null, after: PeerState | null): Operation[] {
  const rows = network.withoutSubnet ? [] : changePeer(network.netns, before, after)
  return network.multicast ? [...rows, ...changeFlood(network.netns, network.flood, before, after)] : rows
}
