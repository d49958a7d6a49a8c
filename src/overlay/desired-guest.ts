/** The state that a guest's tap device and relay should have, as a function of the catalog. */
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import { attachmentOf } from "../model/endpoint-kind.ts"
import { subnetOfAddress } from "../model/addresses/network-subnets.ts"
import type { Catalog } from "../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import type { GuestAddress, GuestState } from "../model/guest.ts"
import type { NetworkRecord } from "../model/network.ts"
import { networkBase } from "./desired-network.ts"

/** Null if the endpoint's network or node is unknown. */
export function desiredGuest(
  catalog: Catalog,
  endpoint: EndpointRecord,
  searchDomains: readonly string[],
): GuestState | null {
  const network = catalog.networks.get(endpoint.networkId)
  const base = networkBase(catalog, endpoint.nodeId, endpoint.networkId)
  const guest = attachmentOf(endpoint)
  if (!network || !base || guest.kind !== "guest") return null
  return {
    endpointId: endpoint.id,
    tap: guest.tap,
    uid: guest.uid,
    overlayDevice: endpoint.ifname,
    egressDevice: endpoint.egress?.ifname ?? null,
    mac: endpoint.mac,
    hostname: endpoint.workload,
    mtu: base.mtu,
    gatewayMac: base.bridge.mac,
    searchDomains,
    ipv4: addressOf(endpoint, network, 4),
    ipv6: addressOf(endpoint, network, 6),
  }
}

function addressOf(endpoint: EndpointRecord, network: NetworkRecord, family: Family): GuestAddress | null {
  const address = addressesOf(endpoint)
    .map(bareIp)
    .find((each) => familyOf(each) === family)
  if (address === undefined) return null
  const subnets = network.subnets.filter(({ subnet }) => familyOf(subnet) === family)
  const own = subnetOfAddress(subnets, address)
  if (!own?.gateway) return null
  return {
    address,
    subnet: own.subnet,
    gateway: own.gateway,
    otherSubnets: subnets.filter((each) => each !== own).map(({ subnet }) => subnet),
    hasEgress: Boolean(family === 4 ? endpoint.egress : endpoint.egress?.ip6),
  }
}
