/** The settings of a WireGuard client, as a function of the catalog. */
import { ADDRESS_BITS, bareIp, familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { gatewaysOf } from "../network.ts"
import { routerRoutes } from "../routes.ts"
import { DEFAULT_DESTINATION } from "../routing/settings.ts"
import { routesOfMember } from "../routing/workload-routes.ts"
import { networkMtu } from "../views.ts"
import { WIREGUARD_MTU_BYTES } from "./relay.ts"
import type { ClientView } from "./schemas.ts"

const EVERYTHING = ["0.0.0.0/0", "::/0"]

/** Undefined for other endpoints. */
export function clientView(catalog: Catalog, endpoint: EndpointRecord): ClientView | undefined {
  const [server, network] = [endpoint.owner?.server, catalog.networks.get(endpoint.networkId)]
  if (!server || !network) return undefined
  const own = addressesOf(endpoint).map(bareIp)
  const destinations = routesOfMember(catalog, endpoint).map(({ to }) => to)
  // WireGuard's programs keep their own packets off a default route, but off no other.
  const hasDefault = destinations.includes(DEFAULT_DESTINATION) || routerRoutes({ ...endpoint, network }).length > 0
  const node = parseIp(server.publicAddress)
  const omittedIps = hasDefault ? [] : destinations.filter((to) => node && subnetContains(parseSubnet(to), node))
  const routed = hasDefault ? EVERYTHING : destinations.filter((to) => !omittedIps.includes(to))
  const gatewayFor = (address: string) => gatewaysOf(network).find((each) => familyOf(each) === familyOf(address))
  return {
    addresses: own.map((address) => `${address}/${ADDRESS_BITS[familyOf(address)]}`),
    nameServers: network.internal ? [] : own.flatMap((address) => gatewayFor(address) ?? []),
    mtu: Math.min(networkMtu(catalog, network, endpoint.nodeId), WIREGUARD_MTU_BYTES),
    // The subnets also beside a default route, so that they win over a LAN of the client that contains them.
    allowedIps: [...network.subnets.map(({ subnet }) => subnet), ...routed],
    omittedIps,
  }
}
