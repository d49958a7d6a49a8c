/** The settings of a WireGuard client, as a function of the cluster state. */
import { familyOf, formatSubnet, hostPrefix, parseIp, parseSubnet, type Subnet, subnetSize } from "../addresses/ip.ts"
import { subnetTexts } from "../addresses/network-subnets.ts"
import type { ClusterState } from "../cluster-state.ts"
import { bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { gatewaysOf, type NetworkRecord } from "../networks/network.ts"
import { candidateAddresses, isPrivateAddress } from "../nodes/node-addresses.ts"
import type { RouteRecord } from "../routing/route.ts"
import { routerRoutes } from "../routing/router-routes.ts"
import { DEFAULT_DESTINATION } from "../routing/settings.ts"
import { routesOfEndpoint } from "../routing/workload-routes.ts"
import { containsAny } from "../services/selector.ts"
import { IPV6_MTU_MIN_BYTES, networkMtu } from "../views.ts"
import { clientDeviceMtu } from "./client-mtu.ts"
import type { ClientView } from "./schemas.ts"

export const EVERYTHING = { 4: "0.0.0.0/0", 6: "::/0" } as const
/**
 * NetworkManager and Apple's app route a family into a tunnel only if the tunnel has an address of that family. The
 * node drops what comes from these addresses. The first is the dummy address of RFC 7600. The second is unique local,
 * so that programs prefer IPv4 (RFC 6724).
 */
const PLACEHOLDERS = { 4: "192.0.0.8/32", 6: "fd6f:766c:6e6f::1/128" } as const

/**
 * Returns the settings of a WireGuard client, or undefined if the endpoint is not one. `routes` replaces the present
 * routes of its network.
 */
export function clientView(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  routes?: readonly RouteRecord[],
): ClientView | undefined {
  const { owner, nodeId } = endpoint
  const network = clusterState.networks.get(endpoint.networkId)
  if (!owner?.server || !network) return undefined
  const own = bareAddressesOf(endpoint)
  const view = {
    addresses: own.map(hostPrefix),
    nameServers: owner.nameServers ?? defaultNameServers(network, own),
    mtu:
      owner.mtu ?? Math.min(networkMtu(clusterState, network, nodeId), clientDeviceMtu(clusterState, network, nodeId)),
    // The subnets are listed even with a default route, so that they win over a client's LAN that contains them.
    allowedIps: subnetTexts(network.subnets),
    omittedIps: [],
  }
  const destinations = routesOfEndpoint(clusterState, endpoint, routes).map(({ to }) => to)
  if (destinations.includes(DEFAULT_DESTINATION) || routerRoutes({ ...endpoint, network }).length > 0)
    return asFullTunnel({ ...view, mtu: owner.mtu ?? Math.max(view.mtu, IPV6_MTU_MIN_BYTES) })
  // WireGuard's programs keep the tunnel's own packets out of a default route, but not out of any other route.
  const ends = tunnelEnds(clusterState, endpoint)
  // With split DNS, a name has a private address only inside the LAN, and a client outside needs the rest of that LAN.
  // IPv6 is not split, because its 64 or more prefixes would not fit a QR code.
  const isName = parseIp(owner.server.publicAddress) === null
  const holes = ends.filter((each) => isName && familyOf(each) === 4 && isPrivateAddress(each))
  const pieces = destinations.flatMap((to) => splitAround(parseSubnet(to), holes))
  const omittedIps = [...new Set(pieces.filter((to) => containsAny(parseSubnet(to), ends)))]
  const routed = new Set(pieces.filter((to) => !omittedIps.includes(to)))
  return { ...view, allowedIps: [...view.allowedIps, ...routed], omittedIps }
}

/** Halves a subnet until each of the addresses in it has a prefix of its own. */
function splitAround(subnet: Subnet, addresses: readonly string[]): string[] {
  if (subnetSize(subnet) === 1n || !containsAny(subnet, addresses)) return [formatSubnet(subnet)]
  const lower = { ...subnet, prefix: subnet.prefix + 1 }
  const upper = { ...lower, address: lower.address + subnetSize(lower) }
  return [lower, upper].flatMap((half) => splitAround(half, addresses))
}

function defaultNameServers(network: NetworkRecord, addresses: readonly string[]): string[] {
  const gateways = network.internal ? [] : gatewaysOf(network)
  return addresses.flatMap((address) => gateways.find((each) => familyOf(each) === familyOf(address)) ?? [])
}

/** Routes everything into the tunnel. Linux has no IPv6 on a device with too low an MTU, and wg-quick would fail. */
function asFullTunnel(view: ClientView): ClientView {
  const families = view.mtu < IPV6_MTU_MIN_BYTES ? ([4] as const) : ([4, 6] as const)
  const allowedIps = [...view.allowedIps, ...families.map((family) => EVERYTHING[family])]
  const missing = families.find((family) => !view.addresses.map(familyOf).includes(family))
  if (missing === undefined) return { ...view, allowedIps }
  const placeholder = PLACEHOLDERS[missing]
  return { ...view, allowedIps, addresses: [...view.addresses, placeholder], placeholder }
}

/** Returns the addresses of the file's `Endpoint`. A name that did not resolve stands for the node's public addresses. */
function tunnelEnds(clusterState: ClusterState, { owner, nodeId }: EndpointRecord): string[] {
  const { publicAddress, resolved } = owner!.server!
  if (parseIp(publicAddress)) return [publicAddress]
  const node = clusterState.nodes.get(nodeId)
  const guessed = node ? candidateAddresses(node).filter((each) => !isPrivateAddress(each)) : []
  return (resolved ?? guessed).filter((each) => parseIp(each) !== null)
}
