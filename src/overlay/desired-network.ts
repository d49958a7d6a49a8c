/** Computes the state that this node's kernel should have for a network from the cluster state. */
import type { ClusterState } from "../model/cluster-state.ts"
import { bareIp } from "../model/addresses/ip.ts"
import {
  HOST_NAMESPACE,
  hiddenNamespace,
  type InterfaceState,
  type NetworkState,
  type PeerState,
  type PortState,
  type RouteState,
} from "../model/kernel/dataplane.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import { bridgeMac, hostVethMac, linkLocalOf, macOfAddress, vxlanMac } from "../model/addresses/mac.ts"
import { hasNoSubnet, type NetworkRecord } from "../model/networks/network.ts"
import {
  isBehindNamespace,
  isHost,
  isOfDockerDriver,
  kindOf,
  isWireguardClient,
  namespaceProgramOf,
} from "../model/endpoints/endpoint-kind.ts"
import { IPV4_GROUPS, isRouter } from "../model/routing/router-routes.ts"
import { networkMtu } from "../model/views.ts"
import { subnetsWithoutAddress, portName } from "./port-name.ts"
import { isIpv6Text, MULTICAST_PORT_FLAGS, OVERLAY_PORT_FLAGS, NO_SUBNET_PORT_FLAGS } from "./operations.ts"
import { hasServices, needsBridgeFilter, serviceNeighbours } from "./service-networks.ts"
import { isNeverPlain, vtepOf } from "../model/tunnel/paths.ts"
import { vxlanPortOf } from "../model/tunnel/usage.ts"
import { stockOf } from "../model/addresses/stock.ts"
import { mayServe } from "../model/tenants/tenant.ts"
import { enforcesRules } from "../model/networks/closed-to.ts"
import { routesAtGateway } from "../model/networks/single-interface.ts"

/**
 * The node that a state is computed for. `absent` names its endpoints whose workload namespace is gone: they get no
 * port.
 */
export interface NodeView {
  nodeId: string
  absent?: ReadonlySet<string>
}

const NONE: ReadonlySet<string> = new Set()

/** The ids of the networks that have an endpoint on this node. */
export function localNetworkIds(clusterState: ClusterState, view: NodeView): Set<string> {
  const ids = new Set<string>()
  for (const endpoint of clusterState.endpointsOfNode(view.nodeId))
    if (isLocalPort(endpoint, view)) ids.add(endpoint.networkId)
  return ids
}

/** Returns the network's wanted state, or null if the network is unknown or has no endpoint on this node. */
export function desiredNetwork(clusterState: ClusterState, view: NodeView, networkId: string): NetworkState | null {
  const network = networkWithoutPorts(clusterState, view.nodeId, networkId)
  if (network === null) return null
  const ports = new Map<string, PortState>()
  for (const endpoint of clusterState.endpointsOf(networkId))
    if (isLocalPort(endpoint, view)) ports.set(endpoint.id, overlayPort(clusterState, endpoint, network))
  return ports.size === 0 ? null : { ...network, ports }
}

/**
 * Returns a network's wanted namespace, bridge and vxlan device, and the FDB and neighbour entries of its remote
 * endpoints, or null if the network or the node is unknown.
 */
export function networkWithoutPorts(
  clusterState: ClusterState,
  nodeId: string,
  networkId: string,
): NetworkState | null {
  const base = networkBase(clusterState, nodeId, networkId)
  if (base === null) return null
  const peers = new Map<string, PeerState>()
  const localMacs = localMacsOn(clusterState, nodeId, networkId)
  for (const endpoint of clusterState.endpointsOf(networkId)) {
    const peer = peerOf(clusterState, nodeId, endpoint, localMacs)
    if (peer) peers.set(peer.mac, peer)
  }
  for (const peer of stockPeers(clusterState, nodeId, networkId)) peers.getOrInsert(peer.mac, peer)
  const flood = new Set<string>()
  if (base.multicast) for (const { vtep } of peers.values()) flood.add(vtep)
  const services = hasServices(clusterState, networkId) && { services: serviceNeighbours(clusterState, networkId) }
  return { ...base, ports: new Map(), peers: base.withoutSubnet ? new Map() : peers, flood, ...services }
}

/**
 * Returns a network's namespace, bridge and vxlan device, whether or not it has endpoints here. Returns null if the
 * network or the node is unknown, or if the network is secure and the node lacks its tunnel. Without the tunnel, any
 * other network stays up for the local workloads, without peers.
 */
export function networkBase(
  clusterState: ClusterState,
  nodeId: string,
  networkId: string,
): Omit<NetworkState, "ports" | "peers" | "flood"> | null {
  const network = clusterState.networks.get(networkId)
  const node = clusterState.nodes.get(nodeId)
  if (!network || !node) return null
  const vtep = vtepOf(clusterState, network, node, node) ?? (network.secure ? null : node.address)
  if (vtep === null) return null
  return {
    networkId,
    netns: hiddenNamespace(networkId),
    vni: network.vni,
    vtep,
    port: vxlanPortOf(network),
    mtu: networkMtu(clusterState, network, nodeId),
    bridge: bridgeOf(clusterState, network, nodeId),
    vxlan: { mac: vxlanMac(networkId, nodeId) },
    ipv6: network.subnets.some(({ subnet }) => isIpv6Text(subnet)),
    multicast: network.multicast,
    ...(hasNoSubnet(network) && { withoutSubnet: true }),
    ...(enforcesRules(network) && { isClosed: true }),
  }
}

function bridgeOf(clusterState: ClusterState, network: NetworkRecord, nodeId: string): NetworkState["bridge"] {
  const addresses = gatewayAddresses(network)
  // The bridge has the same MAC on every node, so that a workload that moves keeps its gateway.
  const mac = addresses[0] ? macOfAddress(bareIp(addresses[0])) : bridgeMac(network.id, nodeId)
  const lacksIpv6 = network.subnets.some(({ subnet }) => isIpv6Text(subnet)) && !addresses.some(isIpv6Text)
  // Without an IPv6 gateway the bridge gets a link-local address: the refusal of a datagram to a service needs a source
  // address, and so does neighbour discovery of its client.
  // A gateway that routes needs one for the neighbour discovery of forwarded packets.
  const routesIpv6 = routesAtGateway(network) && addresses.some(isIpv6Text)
  if (routesIpv6 || (lacksIpv6 && hasServices(clusterState, network.id))) addresses.push(linkLocalOf(mac))
  return { mac, addresses, ...(needsBridgeFilter(clusterState, network.id) && { isFiltered: true }) }
}

function gatewayAddresses(network: NetworkRecord): string[] {
  return network.subnets.flatMap(({ subnet, gateway }) => (gateway ? [`${gateway}/${subnet.split("/")[1]}`] : []))
}

export function isLocalPort(endpoint: EndpointRecord, view: NodeView): boolean {
  return endpoint.nodeId === view.nodeId && endpoint.netns !== null && !(view.absent ?? NONE).has(endpoint.id)
}

/** The MACs of a node's endpoints on a network. */
export function localMacsOn(clusterState: ClusterState, nodeId: string, networkId: string): ReadonlySet<string> {
  const macs = new Set<string>()
  for (const { mac } of clusterState.indexOfNode(nodeId).byNetwork.get(networkId)) macs.add(mac)
  return macs
}

/**
 * Returns what this node's FDB and neighbour entries need for a remote endpoint. Returns null for a local endpoint, if
 * the endpoint's node has left the cluster, or if either node has no VTEP. `localMacs` is the result of `localMacsOn`
 * for the network, and determines `pinned`.
 */
export function peerOf(
  clusterState: ClusterState,
  nodeId: string,
  endpoint: Pick<EndpointRecord, "nodeId" | "networkId" | "mac" | "linkLocal" | "ip" | "ip6">,
  localMacs = NONE,
): PeerState | null {
  if (endpoint.nodeId === nodeId) return null
  const node = clusterState.nodes.get(endpoint.nodeId)
  const self = clusterState.nodes.get(nodeId)
  const network = clusterState.networks.get(endpoint.networkId)
  if (node?.state !== "member" || !self || !network || (isNeverPlain(self) && !self.tunnel)) return null
  const vtep = vtepOf(clusterState, network, self, node)
  if (vtep === null) return null
  const { mac, linkLocal } = endpoint
  const ips = bareAddressesOf(endpoint)
  return { ips: linkLocal ? [...ips, ...linkLocal] : ips, mac, vtep, pinned: !localMacs.has(mac) }
}

/**
 * Returns the rows for the addresses that other nodes may have given out without a server: their stocks and their
 * reservations. Only the nodes in `ClusterState.unreportedOn` get rows.
 */
export function stockPeers(clusterState: ClusterState, nodeId: string, networkId: string): PeerState[] {
  const network = clusterState.networks.get(networkId)
  const nodes = clusterState.unreportedOn.get(networkId)?.flatMap((id) => clusterState.nodes.get(id) ?? [])
  if (!network || !nodes) return []
  const used = new Set([...clusterState.endpointsOf(networkId)].flatMap(bareAddressesOf))
  return nodes
    .filter((node) => mayServe(node, network.tenant))
    .flatMap(({ id, stock }) => {
      const stocked = stock?.share ? stockOf(clusterState, network, { ...stock.share, except: [] }) : []
      const reserved = [...clusterState.reservationsOf(networkId)].filter((each) => each.nodeId === id)
      return [...stocked, ...reserved].flatMap(({ addresses: [ip, ip6] }) => {
        if (ip === undefined || used.has(ip)) return []
        return peerOf(clusterState, nodeId, { nodeId: id, networkId, ip, ip6, mac: macOfAddress(ip) }) ?? []
      })
    })
}

/** The subnets of a network; empty if it is unknown. */
export function subnetsOf(clusterState: ClusterState, networkId: string): string[] {
  return clusterState.networks.get(networkId)?.subnets.map(({ subnet }) => subnet) ?? []
}

/**
 * Returns the bridge port of a local endpoint. N in `vethN` is the address's position, counted through all subnets of
 * its family, so it is unique and the same after a restart. The network's other subnets are on the same segment and get
 * link routes, except for a WireGuard client, which has them in a table of its own.
 */
export function overlayPort(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  { mtu, multicast }: Pick<NetworkState, "mtu" | "multicast">,
): PortState {
  const network = clusterState.networks.get(endpoint.networkId)
  const subnets = subnetsOf(clusterState, endpoint.networkId)
  const addresses = addressesOf(endpoint)
  const isUnmanaged = endpoint.netns === HOST_NAMESPACE && !isHost(endpoint)
  const flags = multicast ? MULTICAST_PORT_FLAGS : OVERLAY_PORT_FLAGS
  return {
    endpointId: endpoint.id,
    ...portName(endpoint, subnets),
    mac: hostVethMac(endpoint.id),
    flags,
    ...(hasServices(clusterState, endpoint.networkId) && { flags: { ...flags, hairpin: true }, hasServices: true }),
    ...(endpoint.ip === null && { flags: NO_SUBNET_PORT_FLAGS, flooded: true }),
    ...(endpoint.linkLocal && { linkLocal: endpoint.linkLocal }),
    ...(network?.routers && isRouter(network, addresses) && { isRouter: true }),
    bandwidth: endpoint.bandwidth,
    workload: {
      netns: endpoint.netns ?? "",
      ifname: endpoint.ifname,
      mac: endpoint.mac,
      mtu,
      // Neighbour discovery needs a link-local source address. This one is derived from the MAC, so it needs no
      // duplicate address detection.
      addresses: addresses.some(isIpv6Text) ? [...addresses, linkLocalOf(endpoint.mac)] : addresses,
      routes: [
        ...subnetsWithoutAddress(addresses, isWireguardClient(endpoint) ? [] : subnets).map((dst) => ({
          dst,
          via: null,
        })),
        ...(multicast && !isBehindNamespace(endpoint) && !isHost(endpoint) ? multicastRoutes(addresses) : []),
        ...(!multicast && sendsGroupsToEgress(endpoint) ? LOCAL_GROUP_ROUTES : []),
        ...(endpoint.routes ?? []),
      ],
      ...(isHost(endpoint) ? { isHost: true } : selfConfiguration(clusterState, endpoint)),
      ...(isUnmanaged ? { unmanaged: true } : {}),
    },
  }
}

/**
 * The metric of multicast routes. It wins over the route that every IPv6 interface has in the table `local` (256), and
 * loses to a route that the workload adds.
 */
const MULTICAST_ROUTE_METRIC = 255

/**
 * Returns routes for multicast groups. Programs that choose no interface would otherwise use the interface of the
 * default route.
 */
export function multicastRoutes(addresses: readonly string[]): RouteState[] {
  const route = (dst: string) => ({ dst, via: null, metric: MULTICAST_ROUTE_METRIC })
  return addresses.flatMap((address): RouteState[] =>
    isIpv6Text(address) ? [{ ...route("ff00::/8"), isLocal: true }] : IPV4_GROUPS.map(route),
  )
}

/**
 * The routes that lead a container's broadcasts and multicasts to its neighbours on this host. They lose to the routes
 * of a multicast network. IPv6 needs none, because the kernel chooses the first interface.
 */
export const LOCAL_GROUP_ROUTES = IPV4_GROUPS.map(
  (dst): RouteState => ({ dst, via: null, metric: MULTICAST_ROUTE_METRIC + 1 }),
)

/** Whether the endpoint has a container's default route. The record does not tell that for a container of Docker. */
function sendsGroupsToEgress(endpoint: EndpointRecord): boolean {
  const hasIpv4 = endpoint.ip !== null && !isIpv6Text(endpoint.ip)
  return hasIpv4 && Boolean(endpoint.egress) && kindOf(endpoint) === "container" && !isOfDockerDriver(endpoint)
}

/**
 * Marks an interface as configured by its workload if any of the workload's networks has `--allow-spoof`. Interfaces in
 * namespaces that the daemon owns are never marked.
 */
export function selfConfiguration(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
): Pick<InterfaceState, "isSelfConfigured"> {
  const own = [endpoint, ...clusterState.endpointsOfWorkloadOn(endpoint.nodeId, endpoint.workload, endpoint.tenant)]
  const allowsSpoof = own.some(({ networkId }) => clusterState.networks.get(networkId)?.allowSpoof)
  return allowsSpoof && namespaceProgramOf(endpoint) === null ? { isSelfConfigured: true } : {}
}
