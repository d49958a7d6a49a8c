/** The state of a route's relay, and what it may reach of its own host. */
import { bareIp, familyOf, hostPrefix, parseIp, parseSubnet, subnetContains } from "../model/addresses/ip.ts"
import type { Catalog } from "../model/catalog.ts"
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import { isHost, isRouteRelay } from "../model/endpoint-kind.ts"
import type { RelayInput } from "../model/kernel/firewall.ts"
import type { LanState, RouteGroup, RouteRelayState } from "../model/routing/relay-state.ts"
import { relayOn } from "../model/routing/routers.ts"
import { DEFAULT_DESTINATION, destinationsOf } from "../model/routing/settings.ts"

export interface RelayFacts {
  group: RouteGroup
  endpoint: EndpointRecord
  /** The prefixes that the host can carry now. All others are refused. */
  carried: readonly string[]
  /** Without prefix length. */
  hostAddresses: readonly string[]
}

export function desiredRouteRelay(catalog: Catalog, facts: RelayFacts): RouteRelayState {
  const { group, endpoint, carried } = facts
  const families = addressesOf(endpoint).map(familyOf)
  if (group.device === undefined) {
    const refused = [...new Set(group.routes.flatMap(destinationsOf))].filter((prefix) => !carried.includes(prefix))
    return { ns: group.ns, families, translated: [...carried], refused, lan: null }
  }
  const lan = carried.length > 0 ? desiredLan(catalog, group.device, facts) : null
  const translated = lan?.hostRoutes.map(({ dst }) => hostPrefix(dst)) ?? []
  return { ns: group.ns, families, translated, refused: [], lan }
}

function desiredLan(catalog: Catalog, parent: string, facts: RelayFacts): LanState {
  const { group, endpoint, carried, hostAddresses } = facts
  const prefixes = carried.map((each) => parseSubnet(each))
  const isOnLan = (address: string) => prefixes.some((prefix) => subnetContains(prefix, parseIp(address)!))
  // A host answers for its own address.
  const members = [...catalog.endpointsOf(group.networkId)].filter((each) => !isHost(each) && !isRouteRelay(each))
  const vips = [...catalog.servicesOf(group.networkId)].flatMap((service) => service.vips)
  return {
    parent,
    mac: endpoint.mac,
    addresses: addressesOf(endpoint).map(bareIp).filter(isOnLan),
    prefixes: [...carried],
    proxied: [...members.flatMap(addressesOf).map(bareIp), ...vips].filter(isOnLan).sort(),
    hostRoutes: hostAddresses.filter(isOnLan).flatMap((dst) => {
      const via = familyOf(dst) === 4 ? endpoint.egress?.gateway : endpoint.egress?.gateway6
      return via ? { dst, via } : []
    }),
    isLeased: group.nodeIds.length > 1,
  }
}

/** The host is closed to workloads, but is a part of a subnet that a route names. `default` does not open it. */
export function relayInputs(catalog: Catalog, nodeId: string, ownRoutes?: ReadonlySet<string>): RelayInput[] {
  const inputs = new Map<string, RelayInput>()
  for (const { id, networkId, relay, nodeIds, to } of catalog.records("routes").values()) {
    if (!nodeIds?.includes(nodeId) || to === DEFAULT_DESTINATION) continue
    const egress = relayOn(catalog, nodeId, { networkId, relay: relay! })?.egress
    const from = familyOf(to) === 4 ? egress?.ip : egress?.ip6
    if (!from) continue
    const key = `${from} ${to}`
    inputs.set(key, { ...inputs.get(key), from: bareIp(from), to, ...(ownRoutes?.has(id) && { avoidsDefault: true }) })
  }
  return [...inputs.keys()].sort().map((key) => inputs.get(key)!)
}
