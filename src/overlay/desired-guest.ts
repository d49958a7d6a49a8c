/** Computes the wanted state of a guest's tap device and tap namespace from the cluster state. */
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import { attachmentOf, isGuest } from "../model/endpoints/endpoint-kind.ts"
import { subnetOfAddress } from "../model/addresses/network-subnets.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { addressesOf, type EndpointRecord, isOfWorkload } from "../model/endpoints/endpoint.ts"
import type { GuestAddress, GuestState } from "../model/endpoints/guest.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import { hasDefaultRoute, isDefaultRoute } from "../model/routing/router-routes.ts"
import { routesOfEndpoint } from "../model/routing/workload-routes.ts"
import { networkBase } from "./desired-network.ts"
import { hasZones } from "../model/dns/queries.ts"

/** Returns the guest's wanted state, or null if the endpoint is not a guest or its network or node is unknown. */
export function desiredGuest(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  searchDomains: readonly string[],
): GuestState | null {
  const network = clusterState.networks.get(endpoint.networkId)
  const node = clusterState.nodes.get(endpoint.nodeId)
  const base = networkBase(clusterState, endpoint.nodeId, endpoint.networkId)
  const guest = attachmentOf(endpoint)
  if (!network || !node || !base || guest.kind !== "guest") return null
  const hasNames = hasNameServer(clusterState, endpoint)
  const routes = routesOfEndpoint(clusterState, endpoint).length > 0 && { hasRoutes: true as const }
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
    ...(hasZones(clusterState, network.id) && { hasZones: true }),
    multicast: network.multicast,
    searchDomains,
    ipv4: withRoutes(addressOf(endpoint, network, 4, hasNames)),
    ipv6: withRoutes(addressOf(endpoint, network, 6, hasNames)),
  }
}

/**
 * Returns true if the guest's lease names a DNS server. A tap device with `--no-egress` may be the second interface of
 * a guest on another network. Its name server would then replace that of the first interface, and lack that network's
 * names. Devices with the same workload name are known to belong to one guest, and their name servers answer for each
 * other.
 */
function hasNameServer(clusterState: ClusterState, endpoint: EndpointRecord): boolean {
  if (!endpoint.owner?.noEgress) return true
  const firsts = clusterState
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
  // DHCP clients refuse a router outside their subnet, so they get the gateway, and the tap namespace forwards to the
  // router.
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
