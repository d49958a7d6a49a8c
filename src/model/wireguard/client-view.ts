/** The settings of a WireGuard client, as a function of the cluster state. */
import { ADDRESS_BITS, bareIp, familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { addressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { gatewaysOf } from "../networks/network.ts"
import { routerRoutes } from "../routing/router-routes.ts"
import { DEFAULT_DESTINATION } from "../routing/settings.ts"
import { routesOfEndpoint } from "../routing/workload-routes.ts"
import { networkMtu } from "../views.ts"
import { WIREGUARD_MTU_BYTES } from "./client-namespace.ts"
import type { ClientView } from "./schemas.ts"
import type { RouteRecord } from "../routing/route.ts"

const EVERYTHING = ["0.0.0.0/0", "::/0"]

/** Returns the settings of a WireGuard client, or undefined if the endpoint is not one. */
export function clientView(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  routes?: readonly RouteRecord[],
): ClientView | undefined {
  const [server, network] = [endpoint.owner?.server, clusterState.networks.get(endpoint.networkId)]
  if (!server || !network) return undefined
  const own = addressesOf(endpoint).map(bareIp)
  const destinations = routesOfEndpoint(clusterState, endpoint, routes).map(({ to }) => to)
  // WireGuard's programs keep the tunnel's own packets out of a default route, but not out of any other route.
  const hasDefault = destinations.includes(DEFAULT_DESTINATION) || routerRoutes({ ...endpoint, network }).length > 0
  const node = parseIp(server.publicAddress)
  const omittedIps = hasDefault ? [] : destinations.filter((to) => node && subnetContains(parseSubnet(to), node))
  const routed = hasDefault ? EVERYTHING : destinations.filter((to) => !omittedIps.includes(to))
  const gatewayFor = (address: string) => gatewaysOf(network).find((each) => familyOf(each) === familyOf(address))
  return {
    addresses: own.map((address) => `${address}/${ADDRESS_BITS[familyOf(address)]}`),
    nameServers: network.internal ? [] : own.flatMap((address) => gatewayFor(address) ?? []),
    mtu: Math.min(networkMtu(clusterState, network, endpoint.nodeId), WIREGUARD_MTU_BYTES),
    // The subnets are listed even with a default route, so that they win over a client's LAN that contains them.
    allowedIps: [...network.subnets.map(({ subnet }) => subnet), ...routed],
    omittedIps,
  }
}
