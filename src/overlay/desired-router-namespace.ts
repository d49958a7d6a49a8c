/** Computes the wanted state of a route's router namespace, and what that namespace may reach of its own host. */
import { bareIp, familyOf, hostPrefix, parseIp, parseSubnet, subnetContains } from "../model/addresses/ip.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import { isHost, isRouterEndpoint } from "../model/endpoints/endpoint-kind.ts"
import type { RouterInput } from "../model/kernel/firewall.ts"
import { NOT_PUBLIC } from "../model/nodes/node-addresses.ts"
import type { LanState, RouteGroup, RouterNamespaceState } from "../model/routing/router-namespace.ts"
import { routerOn } from "../model/routing/routers.ts"
import { DEFAULT_DESTINATION, destinationsOf } from "../model/routing/settings.ts"
import { publicNodeAddresses } from "../model/rules/outside.ts"

export interface RouterFacts {
  group: RouteGroup
  endpoint: EndpointRecord
  /** The prefixes that the host can forward to now. The router refuses all other destinations. */
  carried: readonly string[]
  /** The host's addresses, without prefix lengths. */
  hostAddresses: readonly string[]
  /** The public prefixes on the host's links. */
  onLink: readonly string[]
}

export function desiredRouterNamespace(clusterState: ClusterState, facts: RouterFacts): RouterNamespaceState {
  const { group, endpoint, carried } = facts
  const families = addressesOf(endpoint).map(familyOf)
  if (group.device === undefined) {
    const refused = [...new Set(group.routes.flatMap(destinationsOf))].filter((prefix) => !carried.includes(prefix))
    const notOutside = group.routes.some(({ to }) => to === DEFAULT_DESTINATION)
      ? [...NOT_PUBLIC, ...facts.onLink, ...publicNodeAddresses(clusterState).values().map(hostPrefix)]
      : []
    return { ns: group.ns, families, translated: [...carried], refused, notOutside, lan: null }
  }
  const lan = carried.length > 0 ? desiredLan(clusterState, group.device, facts) : null
  const translated = lan?.hostRoutes.map(({ dst }) => hostPrefix(dst)) ?? []
  return { ns: group.ns, families, translated, refused: [], notOutside: [], lan }
}

function desiredLan(clusterState: ClusterState, parent: string, facts: RouterFacts): LanState {
  const { group, endpoint, carried, hostAddresses } = facts
  const prefixes = carried.map((each) => parseSubnet(each))
  const isOnLan = (address: string) => prefixes.some((prefix) => subnetContains(prefix, parseIp(address)!))
  // Endpoints of hosts are not proxied, because a host answers for its own address.
  const endpoints = [...clusterState.endpointsOf(group.networkId)].filter(
    (each) => !isHost(each) && !isRouterEndpoint(each),
  )
  const vips = [...clusterState.servicesOf(group.networkId)].flatMap((service) => service.vips)
  return {
    parent,
    mac: endpoint.mac,
    addresses: bareAddressesOf(endpoint).filter(isOnLan),
    prefixes: [...carried],
    proxied: [...endpoints.flatMap(bareAddressesOf), ...vips].filter(isOnLan).sort(),
    hostRoutes: hostAddresses.filter(isOnLan).flatMap((dst) => {
      const via = familyOf(dst) === 4 ? endpoint.egress?.gateway : endpoint.egress?.gateway6
      return via ? { dst, via } : []
    }),
    isLeased: group.nodeIds.length > 1,
  }
}

/**
 * Returns the destinations on this host that router namespaces may reach. The host is closed to workloads, except as a
 * part of a subnet that a route names. A route to `default` does not open it.
 */
export function routerInputs(
  clusterState: ClusterState,
  nodeId: string,
  ownRoutes?: ReadonlySet<string>,
): RouterInput[] {
  const inputs = new Map<string, RouterInput>()
  for (const { id, networkId, relay, nodeIds, to } of clusterState.records("routes").values()) {
    if (!nodeIds?.includes(nodeId) || to === DEFAULT_DESTINATION) continue
    const egress = routerOn(clusterState, nodeId, { networkId, relay: relay! })?.egress
    const from = familyOf(to) === 4 ? egress?.ip : egress?.ip6
    if (!from) continue
    const key = `${from} ${to}`
    inputs.set(key, { ...inputs.get(key), from: bareIp(from), to, ...(ownRoutes?.has(id) && { avoidsDefault: true }) })
  }
  return [...inputs.keys()].sort().map((key) => inputs.get(key)!)
}
