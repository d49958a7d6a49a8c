/** Computes the wanted state of the namespaces of WireGuard clients from the cluster state. */
import { bareIp, familyOf } from "../model/addresses/ip.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import type { FirewallState } from "../model/kernel/firewall.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import { candidateAddresses } from "../model/nodes/node-addresses.ts"
import { clientNamespacePath } from "../model/endpoints/daemon-namespaces.ts"
import { routerRoutes } from "../model/routing/router-routes.ts"
import type { RouteRecord } from "../model/routing/route.ts"
import { routerOf } from "../model/routing/routers.ts"
import { type WorkloadRoute, workloadRoutes } from "../model/routing/workload-routes.ts"
import { clientDeviceName, type ClientNamespaceState } from "../model/wireguard/client-namespace.ts"
import { hasZones } from "../model/dns/queries.ts"
import { clientDeviceMtu } from "../model/wireguard/client-mtu.ts"

/**
 * Returns the state of a network's client namespace, or null if the node has no WireGuard client on that network. Only
 * the clients for which `hasAccess` is true get a peer and routing.
 */
export function desiredClientNamespace(
  clusterState: ClusterState,
  nodeId: string,
  networkId: string,
  hasAccess: (client: EndpointRecord) => boolean,
): ClientNamespaceState | null {
  const network = clusterState.networks.get(networkId)
  const endpoints = [...clusterState.indexOfNode(nodeId).wireguardClients.get(networkId)]
  if (!network || endpoints.length === 0) return null
  const routers = new Map<RouteRecord, EndpointRecord | null>()
  const cachedRouter = (route: RouteRecord) => routers.getOrInsertComputed(route, () => routerOf(clusterState, route))
  const byFamily = Map.groupBy(network.subnets, ({ subnet }) => familyOf(subnet))
  return {
    ns: clientNamespacePath(networkId),
    device: clientDeviceName(networkId),
    mtu: clientDeviceMtu(clusterState, network, nodeId),
    port: endpoints[0]!.owner!.server!.port,
    subnets: network.subnets.map(({ subnet }) => subnet),
    errorSources: Array.from(byFamily.values(), ([first]) => first!.gateway ?? bareIp(first!.subnet)),
    ...(hasZones(clusterState, networkId) && { hasZones: true }),
    clients: endpoints.filter(hasAccess).map((endpoint) => ({
      publicKey: endpoint.owner!.id,
      ifname: endpoint.ifname,
      mtu: endpoint.owner!.mtu,
      expires: endpoint.owner!.expires,
      addresses: bareAddressesOf(endpoint),
      routes: withRouter(workloadRoutes(clusterState, [endpoint], cachedRouter)?.routes ?? [], network, endpoint),
    })),
  }
}

/** Adds the default routes of `network create --router`, unless a route replaces them. */
function withRouter(routes: WorkloadRoute[], network: NetworkRecord, endpoint: EndpointRecord): WorkloadRoute[] {
  const byRouter = routerRoutes({ ...endpoint, network }).flatMap(({ via }) => {
    const own = addressesOf(endpoint).find((address) => familyOf(address) === familyOf(via))
    return own ? { dst: familyOf(via) === 4 ? "0.0.0.0/0" : "::/0", hop: { via, from: bareIp(own) } } : []
  })
  return [...routes, ...byRouter.filter(({ dst }) => !routes.some((route) => route.dst === dst))]
}

/** Returns the UDP ports that the firewall must open for WireGuard clients, or undefined if the node has no clients. */
export function wireguardPorts(clusterState: ClusterState, nodeId: string): FirewallState["wireguard"] {
  const clients = clusterState.indexOfNode(nodeId).wireguardClients
  const node = clusterState.nodes.get(nodeId)
  if (clients.size === 0 || !node) return undefined
  const ports = Array.from(clients.keys(), (id) => [...clients.get(id)][0]!.owner!.server!.port)
  return { ports: ports.sort((a, b) => a - b), ipv6: candidateAddresses(node).some((each) => familyOf(each) === 6) }
}
