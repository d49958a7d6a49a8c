/** The state that this node's kernel should have for a network, as a function of the catalog. */
import type { Catalog } from "../model/catalog.ts"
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
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import { bridgeMac, hostVethMac, linkLocalOf, macOfAddress, vxlanMac } from "../model/addresses/mac.ts"
import { isWire, type NetworkRecord } from "../model/network.ts"
import { isBehindRelay, isHost, isWireguardClient, relayOf } from "../model/endpoint-kind.ts"
import { IPV4_GROUPS, isRouter } from "../model/routes.ts"
import { networkMtu } from "../model/views.ts"
import { subnetsWithoutAddress, portName } from "./port-name.ts"
import { isIpv6Text, MULTICAST_PORT_FLAGS, OVERLAY_PORT_FLAGS, WIRE_PORT_FLAGS } from "./operations.ts"
import { hasServices, needsBridgeFilter, serviceNeighbours } from "./service-networks.ts"
import { isNeverPlain, vtepOf } from "../model/paths.ts"
import { vxlanPortOf } from "../model/tunnel/usage.ts"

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
export function localNetworkIds(catalog: Catalog, view: NodeView): Set<string> {
  const ids = new Set<string>()
  for (const endpoint of catalog.endpointsOfNode(view.nodeId))
    if (isLocalPort(endpoint, view)) ids.add(endpoint.networkId)
  return ids
}

/** Null if the network has no endpoint on this node, or is unknown. */
export function desiredNetwork(catalog: Catalog, view: NodeView, networkId: string): NetworkState | null {
  const network = networkWithoutPorts(catalog, view.nodeId, networkId)
  if (network === null) return null
  const ports = new Map<string, PortState>()
  for (const endpoint of catalog.endpointsOf(networkId))
    if (isLocalPort(endpoint, view)) ports.set(endpoint.id, overlayPort(catalog, endpoint, network))
  return ports.size === 0 ? null : { ...network, ports }
}

/** A network's own objects and the rows of its remote endpoints; null if the network or the node is unknown. */
export function networkWithoutPorts(catalog: Catalog, nodeId: string, networkId: string): NetworkState | null {
  const base = networkBase(catalog, nodeId, networkId)
  if (base === null) return null
  const peers = new Map<string, PeerState>()
  const localMacs = localMacsOn(catalog, nodeId, networkId)
  for (const endpoint of catalog.endpointsOf(networkId)) {
    const peer = peerOf(catalog, nodeId, endpoint, localMacs)
    if (peer) peers.set(peer.mac, peer)
  }
  const flood = new Set<string>()
  if (base.multicast) for (const { vtep } of peers.values()) flood.add(vtep)
  const services = hasServices(catalog, networkId) && { services: serviceNeighbours(catalog, networkId) }
  return { ...base, ports: new Map(), peers: base.wire ? new Map() : peers, flood, ...services }
}

/**
 * A network's own objects, whether or not it has endpoints here. Null if the network or the node is unknown, or the
 * network is secure and the node lacks its tunnel. Any other network then lives on without peers, for the workloads here.
 */
export function networkBase(
  catalog: Catalog,
  nodeId: string,
  networkId: string,
): Omit<NetworkState, "ports" | "peers" | "flood"> | null {
  const network = catalog.networks.get(networkId)
  const node = catalog.nodes.get(nodeId)
  if (!network || !node) return null
  const vtep = vtepOf(catalog, network, node, node) ?? (network.secure ? null : node.address)
  if (vtep === null) return null
  return {
    networkId,
    netns: hiddenNamespace(networkId),
    vni: network.vni,
    vtep,
    port: vxlanPortOf(network),
    mtu: networkMtu(catalog, network, nodeId),
    bridge: bridgeOf(catalog, network, nodeId),
    vxlan: { mac: vxlanMac(networkId, nodeId) },
    ipv6: network.subnets.some(({ subnet }) => isIpv6Text(subnet)),
    multicast: network.multicast,
    ...(isWire(network) && { wire: true }),
    ...(network.closed && { isClosed: true }),
  }
}

function bridgeOf(catalog: Catalog, network: NetworkRecord, nodeId: string): NetworkState["bridge"] {
  const addresses = gatewayAddresses(network)
  // The same MAC on every node, so that a workload that moves keeps its gateway.
  const mac = addresses[0] ? macOfAddress(bareIp(addresses[0])) : bridgeMac(network.id, nodeId)
  const lacksIpv6 = network.subnets.some(({ subnet }) => isIpv6Text(subnet)) && !addresses.some(isIpv6Text)
  // The refusal of a datagram to a service needs a source address, and so does neighbour discovery of its client.
  if (lacksIpv6 && hasServices(catalog, network.id)) addresses.push(linkLocalOf(mac))
  return { mac, addresses, ...(needsBridgeFilter(catalog, network.id) && { isFiltered: true }) }
}

function gatewayAddresses(network: NetworkRecord): string[] {
  return network.subnets.flatMap(({ subnet, gateway }) => (gateway ? [`${gateway}/${subnet.split("/")[1]}`] : []))
}

export function isLocalPort(endpoint: EndpointRecord, view: NodeView): boolean {
  return endpoint.nodeId === view.nodeId && endpoint.netns !== null && !(view.absent ?? NONE).has(endpoint.id)
}

/** The MACs of a node's endpoints on a network. */
export function localMacsOn(catalog: Catalog, nodeId: string, networkId: string): ReadonlySet<string> {
  const macs = new Set<string>()
  for (const { mac } of catalog.indexOfNode(nodeId).byNetwork.get(networkId)) macs.add(mac)
  return macs
}

/**
 * The rows that represent an endpoint on this node; null for a local endpoint, if its node is not a member, and if either
 * node has no VTEP. `localMacs`: the result of `localMacsOn` for its network, needed for `pinned`.
 */
export function peerOf(catalog: Catalog, nodeId: string, endpoint: EndpointRecord, localMacs = NONE): PeerState | null {
  if (endpoint.nodeId === nodeId) return null
  const node = catalog.nodes.get(endpoint.nodeId)
  const self = catalog.nodes.get(nodeId)
  const network = catalog.networks.get(endpoint.networkId)
  if (node?.state !== "member" || !self || !network || (isNeverPlain(self) && !self.tunnel)) return null
  const vtep = vtepOf(catalog, network, self, node)
  if (vtep === null) return null
  const { mac, linkLocal } = endpoint
  const ips = addressesOf(endpoint).map(bareIp)
  return { ips: linkLocal ? [...ips, ...linkLocal] : ips, mac, vtep, pinned: !localMacs.has(mac) }
}

/** The subnets of a network; empty if it is unknown. */
export function subnetsOf(catalog: Catalog, networkId: string): string[] {
  return catalog.networks.get(networkId)?.subnets.map(({ subnet }) => subnet) ?? []
}

/**
 * The port of a local endpoint. N in `vethN` is the address's position in its subnet,
 * counted through all subnets of its family, so it is unique and the same after a restart. The network's other subnets
 * are on the same segment and get link routes, which a WireGuard client has in a table of its own.
 */
export function overlayPort(
  catalog: Catalog,
  endpoint: EndpointRecord,
  { mtu, multicast }: Pick<NetworkState, "mtu" | "multicast">,
): PortState {
  const network = catalog.networks.get(endpoint.networkId)
  const subnets = subnetsOf(catalog, endpoint.networkId)
  const addresses = addressesOf(endpoint)
  const isUnmanaged = endpoint.netns === HOST_NAMESPACE && !isHost(endpoint)
  const flags = multicast ? MULTICAST_PORT_FLAGS : OVERLAY_PORT_FLAGS
  return {
    endpointId: endpoint.id,
    ...portName(endpoint, subnets),
    mac: hostVethMac(endpoint.id),
    flags,
    ...(hasServices(catalog, endpoint.networkId) && { flags: { ...flags, hairpin: true }, hasServices: true }),
    ...(endpoint.ip === null && { flags: WIRE_PORT_FLAGS, flooded: true }),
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
        ...(multicast && !isBehindRelay(endpoint) && !isHost(endpoint) ? multicastRoutes(addresses) : []),
        ...(endpoint.routes ?? []),
      ],
      ...(isHost(endpoint) ? { isHost: true } : selfConfiguration(catalog, endpoint)),
      ...(isUnmanaged ? { unmanaged: true } : {}),
    },
  }
}

/** Ahead of the route that every IPv6 interface has in the table `local` (256), and behind one that the workload adds. */
const MULTICAST_ROUTE_METRIC = 255

/** For programs that choose no interface; they would use that of the default route. */
export function multicastRoutes(addresses: readonly string[]): RouteState[] {
  const route = (dst: string) => ({ dst, via: null, metric: MULTICAST_ROUTE_METRIC })
  return addresses.flatMap((address): RouteState[] =>
    isIpv6Text(address) ? [{ ...route("ff00::/8"), isLocal: true }] : IPV4_GROUPS.map(route),
  )
}

/** One network with `--allow-spoof` counts for all interfaces of the workload. A relay is ovl's own. */
export function selfConfiguration(
  catalog: Catalog,
  endpoint: EndpointRecord,
): Pick<InterfaceState, "isSelfConfigured"> {
  const own = [endpoint, ...catalog.endpointsOfWorkloadOn(endpoint.nodeId, endpoint.workload, endpoint.tenant)]
  const allowsSpoof = own.some(({ networkId }) => catalog.networks.get(networkId)?.allowSpoof)
  return allowsSpoof && relayOf(endpoint) === null ? { isSelfConfigured: true } : {}
}
