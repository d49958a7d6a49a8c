/**
 * What this process has put into the kernel, and the operations that a change of the catalog needs on top of it. Their
 * cost depends on the change, not on the size of the network: one more endpoint among 20,000 is three rows.
 */
import type { Catalog, Change } from "../../model/catalog.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  type EgressState,
  HOST_NAMESPACE,
  type NetworkState,
  type PeerState,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { managedNamespace } from "../../model/endpoint-kind.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { isOnLoopback } from "../../model/port-mapping.ts"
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
import { addressingOf, isTunnelled } from "../../model/paths.ts"
import type { NodeRecord } from "../../model/node.ts"

interface ProgrammedNetwork {
  netns: string
  mtu: number
  multicast: boolean
  /** Its `peers` have no rows, and only count for `flood`. */
  wire?: true
  /** Number of endpoints behind each VTEP that receives flooded frames; empty unless `multicast`. */
  flood: Map<string, number>
  /** Port device of each local endpoint. */
  ports: Map<string, string>
  /** FDB and neighbour rows of each remote endpoint. */
  peers: Map<string, PeerState>
}

interface Addressing {
  key: string
  tunnel: string | undefined
  isPlain: boolean
}

/** Reads the MTU of an interface in a workload; undefined if it does not exist. */
type MtuOf = (ns: string, ifname: string) => number | undefined

export class ProgrammedState {
  readonly networks = new Map<string, ProgrammedNetwork>()
  /** Port device of each local endpoint on the egress bridge. */
  readonly egressPorts = new Map<string, string>()
  /** Address of the egress bridge; null while there is no bridge. */
  egressAddress: string | null = null
  /**
   * IPv6 address of the egress bridge. It stays until the bridge is removed, and with it the rules for the forwarding
   * that was switched on.
   */
  egressIpv6: string | null = null
  /** Wanted networks that are in the kernel, but that the last reconcile has not recorded again. */
  #formerNetworks = new Set<string>()
  #egressMtu = 0
  /** As `EgressState.loopback`. */
  #egressLoopback = false
  /** How each node was addressed when its rows were last written. */
  #nodes = new Map<string, Addressing>()
  readonly #catalog: Catalog
  readonly #nodeId: string
  readonly #mtuOf: MtuOf

  constructor(catalog: Catalog, nodeId: string, mtuOf: MtuOf) {
    this.#mtuOf = mtuOf
    this.#catalog = catalog
    this.#nodeId = nodeId
  }

  /** Call before a reconcile records the networks again. `kept` are those that are wanted and have their namespace. */
  forgetNetworks(kept: Iterable<string>): void {
    this.#formerNetworks = new Set(kept)
    this.networks.clear()
  }

  get hasNetworks(): boolean {
    return this.networks.size + this.#formerNetworks.size > 0
  }

  /** Also those that the last reconcile had to leave as they were: their repair failed, or a secure one lacks its tunnel. */
  networksInKernel(): string[] {
    const { byNetwork } = this.#catalog.indexOfNode(this.#nodeId)
    return [...this.networks.keys(), ...this.#formerNetworks.values().filter((id) => byNetwork.count(id) > 0)]
  }

  /** Call when the network is in the kernel as `state` says. */
  recordNetwork(state: NetworkState): void {
    const ports = new Map([...state.ports].map(([id, port]) => [id, port.device]))
    const peers = new Map<string, PeerState>()
    const flood = new Map<string, number>()
    for (const endpoint of this.#catalog.endpointsOf(state.networkId)) {
      // An endpoint of this node may have the same MAC as a remote one.
      const rows = endpoint.nodeId === this.#nodeId ? null : (state.peers.get(endpoint.mac) ?? null)
      const peer = state.wire ? peerOf(this.#catalog, this.#nodeId, endpoint) : rows
      if (peer) peers.set(endpoint.id, peer)
      if (state.multicast) changeFlood(state.netns, flood, null, peer)
    }
    const { netns, mtu, multicast, wire } = state
    this.#formerNetworks.delete(state.networkId)
    this.networks.set(state.networkId, { netns, mtu, multicast, wire, ports, peers, flood })
  }

  recordEgress(state: EgressState | null): void {
    this.egressPorts.clear()
    this.egressAddress = state?.address ?? null
    this.egressIpv6 = state?.ipv6?.address ?? null
    this.#egressMtu = state?.mtu ?? 0
    this.#egressLoopback = state?.loopback ?? false
    for (const [id, port] of state?.ports ?? []) this.egressPorts.set(id, port.device)
  }

  /** Call when the ports of the endpoint are in the kernel. */
  recordPorts(endpoint: EndpointRecord, device: string, egressDevice: string | null): void {
    this.networks.get(endpoint.networkId)?.ports.set(endpoint.id, device)
    if (egressDevice !== null) this.egressPorts.set(endpoint.id, egressDevice)
    if (endpoint.ports?.some(isOnLoopback)) this.#egressLoopback = true
  }

  recordNodes(): void {
    this.#nodes = new Map(this.#catalog.nodes.values().map((node) => [node.id, this.#addressing(node)]))
  }

  #addressing(node: NodeRecord): Addressing {
    const self = this.#catalog.nodes.get(this.#nodeId) ?? node
    const isPlain = !isTunnelled(this.#catalog, { secure: false }, self, node)
    return { key: addressingOf(this.#catalog, node), tunnel: node.tunnel?.address, isPlain }
  }

  /** True if this node's own address or membership has changed, and with it its VXLAN devices. */
  needsReconcile(changes: readonly Change[]): boolean {
    return changes.some(({ type }) => type === "node") && this.#hasMoved(this.#nodeId)
  }

  /** True if the frames to a node go elsewhere now, for which `rowOperations` has the changes. */
  hasNewPaths(changes: readonly Change[]): boolean {
    return changes.some(({ type }) => type === "node") && this.#nodes.keys().some((id) => this.#hasMoved(id))
  }

  #hasMoved(id: string): boolean {
    const [before, node] = [this.#nodes.get(id), this.#catalog.nodes.get(id)]
    if (before === undefined) return false
    if (node === undefined) return true
    const now = this.#addressing(node)
    if (before.key !== now.key || before.isPlain !== now.isPlain) return true
    // All nodes get tunnel addresses at once, usually before any row needs them.
    return before.tunnel !== now.tunnel && this.#hasTunnelledEndpoint(node)
  }

  #hasTunnelledEndpoint(node: NodeRecord): boolean {
    const self = this.#catalog.nodes.get(this.#nodeId) ?? node
    return this.#catalog.endpointsOfNode(node.id).some(({ networkId }) => {
      const network = this.#catalog.networks.get(networkId)
      return network !== undefined && isTunnelled(this.#catalog, network, self, node)
    })
  }

  /** Follows changes of the underlay's MTU in networks and the egress bridge. */
  #followMtus(networkIds: Iterable<string>): Operation[] {
    const operations: Operation[] = []
    for (const id of networkIds) {
      const programmed = this.networks.get(id)
      // The network may have been removed with its last port.
      if (!programmed) continue
      const network = this.#catalog.networks.get(id)
      const mtu = network ? networkMtu(this.#catalog, network, this.#nodeId) : programmed.mtu
      const { netns, ports } = programmed
      if (mtu === programmed.mtu) continue
      const pairs = [...ports].map(([id, port]) => this.#pairOf(id, port, ({ ifname }) => ifname))
      operations.push(...this.#resize({ ns: netns, devices: [BRIDGE_NAME, VXLAN_NAME], pairs }, programmed.mtu, mtu))
      programmed.mtu = mtu
    }
    return operations
  }

  #followEgressMtu(): Operation[] {
    const mtu = this.#catalog.nodes.get(this.#nodeId)?.underlayMtu
    const before = this.#egressMtu
    if (this.egressAddress === null || mtu === undefined || mtu === before) return []
    const pairs = [...this.egressPorts].map(([id, port]) => this.#pairOf(id, port, ({ egress }) => egress?.ifname))
    this.#egressMtu = mtu
    return this.#resize({ ns: HOST_NAMESPACE, devices: [EGRESS_BRIDGE_NAME], pairs }, before, mtu)
  }

  #pairOf(id: string, port: string, nameOf: (endpoint: EndpointRecord) => string | undefined) {
    const endpoint = this.#catalog.endpoints.get(id)
    return { port, netns: endpoint ? managedNamespace(endpoint) : null, ifname: endpoint && nameOf(endpoint) }
  }

  /**
   * Senders grow last and shrink first, so that no frame is larger than the next device accepts. An interface with
   * another MTU than ovl's keeps it. A pair whose interface is being moved or renamed is left to a reconcile.
   */
  #resize({ ns, devices, pairs }: ResizedBridge, before: number, mtu: number): Operation[] {
    const set = (ns: string, name: string): Operation => ({ op: "link-set", ns, name, mtu })
    const outside = devices.map((name) => set(ns, name))
    const inside: Operation[] = []
    for (const { netns, ifname, port } of pairs) {
      const found = netns !== null && ifname ? this.#mtuOf(netns, ifname) : undefined
      if (found !== undefined) outside.push(set(ns, port))
      if (found === before) inside.push(set(netns!, ifname!))
    }
    return mtu > before ? [...outside, ...inside] : [...inside, ...outside]
  }

  /** Call after the catalog has applied the changes. Returns the operations for them, and records their result. */
  operationsFor(changes: readonly Change[]): Operation[] {
    // Removals first: within one revision an address may move from one endpoint to another.
    const gone: Operation[] = []
    // The MTU of a network depends on the nodes that have endpoints on it.
    const touched = new Set<string>()
    for (const change of changes)
      if (change.type === "endpoint" && change.value === null) gone.push(...this.#endpointGone(change.id, touched))
    const operations = orderRemovals(gone)
    const changed = changes.flatMap(({ type, value }) => (type === "endpoint" && value ? value : []))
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
    const isNodeChange = changes.some((change) => change.type === "node")
    if (isNodeChange) this.recordNodes()
    operations.push(...this.#followMtus(isNodeChange ? this.networks.keys() : touched))
    return isNodeChange ? [...operations, ...this.#followEgressMtu()] : operations
  }

  /** As `operationsFor`, after a snapshot or a change of paths; only for the rows of remote endpoints. */
  rowOperations(): Operation[] {
    return [...this.networks].flatMap(([networkId, { peers }]) => {
      const gone = [...peers.keys()].filter((id) => !this.#catalog.endpoints.has(id))
      return [
        ...gone.flatMap((id) => this.#endpointGone(id, new Set())),
        ...this.#endpointsChanged(networkId, [...this.#catalog.endpointsOf(networkId)]),
      ]
    })
  }

  /** Switches route_localnet off after the last port that was published on loopback. */
  #followLoopback(): Operation[] {
    if (!this.#egressLoopback || this.egressAddress === null) return []
    const { publishers } = this.#catalog.indexOfNode(this.#nodeId)
    this.#egressLoopback = publishers.values().some(({ ports }) => ports?.some(isOnLoopback))
    return this.#egressLoopback ? [] : [setRouteLocalnet(false)]
  }

  /** Remote endpoints that have shared their MAC with a local one, which may be gone now. */
  #unpinnedPeers(networkIds: Iterable<string>): EndpointRecord[] {
    const ids: string[] = []
    for (const networkId of networkIds)
      for (const [id, { pinned }] of this.networks.get(networkId)?.peers ?? []) if (!pinned) ids.push(id)
    return ids.flatMap((id) => this.#catalog.endpoints.get(id) ?? [])
  }

  #endpointsChanged(networkId: string, endpoints: readonly EndpointRecord[]): Operation[] {
    const network = this.networks.get(networkId)
    if (!network) return []
    const hasRemote = endpoints.some(({ nodeId }) => nodeId !== this.#nodeId)
    const localMacs = hasRemote ? localMacsOn(this.#catalog, this.#nodeId, networkId) : undefined
    return endpoints.flatMap((endpoint) => {
      const before = network.peers.get(endpoint.id) ?? null
      const after = peerOf(this.#catalog, this.#nodeId, endpoint, localMacs)
      if (after) network.peers.set(endpoint.id, after)
      else network.peers.delete(endpoint.id)
      return changePeers(network, before, after)
    })
  }

  /** Adds the endpoint's network to `touched`. */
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

  /** The operations that remove an endpoint's egress port, if it has one. */
  egressPortGone(id: string): Operation[] {
    const device = this.egressPorts.get(id)
    if (device === undefined) return []
    this.egressPorts.delete(id)
    if (this.egressPorts.size > 0 || this.#catalog.publishedServices.size > 0) return removeEgressPort({ device })
    this.egressAddress = null
    this.egressIpv6 = null
    return removeEgress([device])
  }
}

/** A bridge's own devices, and each port with its workload's interface. */
interface ResizedBridge {
  ns: string
  devices: readonly string[]
  pairs: readonly { port: string; netns: string | null; ifname?: string }[]
}

/**
 * Rows for a change of one endpoint. On a multicast network, the first and last endpoint of a node also change the list
 * of flooded VTEPs.
 */
function changePeers(network: ProgrammedNetwork, before: PeerState | null, after: PeerState | null): Operation[] {
  const rows = network.wire ? [] : changePeer(network.netns, before, after)
  return network.multicast ? [...rows, ...changeFlood(network.netns, network.flood, before, after)] : rows
}
