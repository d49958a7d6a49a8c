/** The state that the relays of WireGuard clients should have, as a function of the catalog. */
import { bareIp, familyOf } from "../model/addresses/ip.ts"
import type { Catalog } from "../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import type { FirewallState } from "../model/kernel/firewall.ts"
import type { NetworkRecord } from "../model/network.ts"
import { candidateAddresses } from "../model/node-addresses.ts"
import { wireguardRelayPath } from "../model/relay.ts"
import { routerRoutes } from "../model/routes.ts"
import type { RouteRecord } from "../model/routing/route.ts"
import { routerOf } from "../model/routing/routers.ts"
import { type WorkloadRoute, workloadRoutes } from "../model/routing/workload-routes.ts"
import { relayDeviceName, type WireguardRelayState } from "../model/wireguard/relay.ts"

/** Null if the node has no client on the network. */
export function desiredWireguardRelay(catalog: Catalog, nodeId: string, networkId: string): WireguardRelayState | null {
  const network = catalog.networks.get(networkId)
  const endpoints = [...catalog.indexOfNode(nodeId).wireguardClients.get(networkId)]
  if (!network || endpoints.length === 0) return null
  const routers = new Map<RouteRecord, EndpointRecord | null>()
  const cachedRouter = (route: RouteRecord) => routers.getOrInsertComputed(route, () => routerOf(catalog, route))
  const byFamily = Map.groupBy(network.subnets, ({ subnet }) => familyOf(subnet))
  return {
    ns: wireguardRelayPath(networkId),
    device: relayDeviceName(networkId),
    port: endpoints[0]!.owner!.server!.port,
    subnets: network.subnets.map(({ subnet }) => subnet),
    errorSources: Array.from(byFamily.values(), ([first]) => first!.gateway ?? bareIp(first!.subnet)),
    clients: endpoints.map((endpoint) => ({
      publicKey: endpoint.owner!.id,
      ifname: endpoint.ifname,
      addresses: addressesOf(endpoint).map(bareIp),
      routes: withRouter(workloadRoutes(catalog, [endpoint], cachedRouter)?.routes ?? [], network, endpoint),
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

/** Undefined without clients. */
export function wireguardPorts(catalog: Catalog, nodeId: string): FirewallState["wireguard"] {
  const [clients, node] = [catalog.indexOfNode(nodeId).wireguardClients, catalog.nodes.get(nodeId)]
  if (clients.size === 0 || !node) return undefined
  const ports = Array.from(clients.keys(), (id) => [...clients.get(id)][0]!.owner!.server!.port)
  return { ports: ports.sort((a, b) => a - b), ipv6: candidateAddresses(node).some((each) => familyOf(each) === 6) }
}
