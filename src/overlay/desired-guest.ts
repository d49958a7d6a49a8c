/** The state that a guest's tap device and relay should have, as a function of the catalog. */
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import { attachmentOf, isGuest } from "../model/endpoint-kind.ts"
import { subnetOfAddress } from "../model/addresses/network-subnets.ts"
import type { Catalog } from "../model/catalog.ts"
import { addressesOf, type EndpointRecord, isOfWorkload } from "../model/endpoint.ts"
import type { GuestAddress, GuestState } from "../model/guest.ts"
import type { NetworkRecord } from "../model/network.ts"
import { hasDefaultRoute, isDefaultRoute } from "../model/routes.ts"
import { routesOfMember } from "../model/routing/workload-routes.ts"
import { networkBase } from "./desired-network.ts"

/** Null if the endpoint's network or node is unknown. */
export function desiredGuest(
  catalog: Catalog,
  endpoint: EndpointRecord,
  searchDomains: readonly string[],
): GuestState | null {
  const network = catalog.networks.get(endpoint.networkId)
  const node = catalog.nodes.get(endpoint.nodeId)
  const base = networkBase(catalog, endpoint.nodeId, endpoint.networkId)
  const guest = attachmentOf(endpoint)
  if (!network || !node || !base || guest.kind !== "guest") return null
  const hasNames = hasNameServer(catalog, endpoint)
  const routes = routesOfMember(catalog, endpoint).length > 0 && { hasRoutes: true as const }
  const withRoutes = (address: GuestAddress | null) => address && { ...address, ...routes }
  return {
    endpointId: endpoint.id,
    networkNamespace: base.netns,
    tap: guest.tap,
    uid: guest.uid,
    overlayDevice: endpoint.ifname,
    egressDevice: endpoint.egress?.ifname ?? null,
    mac: endpoint.mac,
    hostname: endpoint.workload,
    mtu: base.mtu,
    egressMtu: node.underlayMtu,
    gatewayMac: base.bridge.mac,
    hasDhcp: !network.noDhcp,
    allowSpoof: network.allowSpoof ?? false,
    multicast: network.multicast,
    searchDomains,
    ipv4: withRoutes(addressOf(endpoint, network, 4, hasNames)),
    ipv6: withRoutes(addressOf(endpoint, network, 6, hasNames)),
  }
}

/**
 * A device of `--no-egress` may be the second interface of a guest on another network. Its name server would replace
 * that of the first, and lack its names. Devices with one name are known to be one guest's, and answer for each other.
 */
function hasNameServer(catalog: Catalog, endpoint: EndpointRecord): boolean {
  if (!endpoint.owner?.noEgress) return true
  const firsts = catalog
    .endpointsOfNode(endpoint.nodeId)
    .filter((each) => isGuest(each) && hasDefaultRoute(each) && each.networkId !== endpoint.networkId)
    .filter(({ tenant }) => tenant === endpoint.tenant)
  return firsts.length === 0 || firsts.some((each) => isOfWorkload(each, endpoint.workload))
}

function addressOf(
  endpoint: EndpointRecord,
  network: NetworkRecord,
  family: Family,
  hasNames: boolean,
): GuestAddress | null {
  const address = addressesOf(endpoint)
    .map(bareIp)
    .find((each) => familyOf(each) === family)
  if (address === undefined) return null
  const subnets = network.subnets.filter(({ subnet }) => familyOf(subnet) === family)
  const own = subnetOfAddress(subnets, address)
  if (!own) return null
  const { subnet, gateway } = own
  const hasEgress = Boolean(family === 4 ? endpoint.egress : endpoint.egress?.ip6)
  const via = endpoint.routes?.find((route) => isDefaultRoute(route) && familyOf(route.via) === family)?.via
  // Clients refuse a router outside their subnet; the relay forwards to it.
  const router = via && (subnetOfAddress([own], via) ? via : (gateway ?? via))
  return {
    address,
    subnet,
    gateway,
    nameServer: hasNames ? gateway : null,
    router: hasEgress ? gateway : (router ?? null),
    otherSubnets: subnets.filter((each) => each !== own).map((each) => each.subnet),
    hasEgress,
  }
}
