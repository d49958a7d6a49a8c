/** Computes the kernel routes that a workload's namespace gets from the routes of its networks. Pure. */
import { sortedBy } from "../../base/sort.ts"
import { bareIp, familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { isGuest, isHost, isRouterEndpoint, kindOf } from "../endpoints/endpoint-kind.ts"
import { selects } from "../services/members.ts"
import { parseSelector, type Selector } from "../services/selector.ts"
import { targetRange } from "../services/settings.ts"
import type { RouteRecord } from "./route.ts"
import { destinationsOf } from "./settings.ts"
import { sortedRoutes } from "./view.ts"

export interface WorkloadRoute {
  dst: string
  /** The router's address (`via`) and the workload's address on that network (`from`); null if `dst` is unreachable. */
  hop: { via: string; from: string } | null
}

export interface PortRange {
  protocol: "tcp" | "udp"
  first: number
  last: number
}

export interface WorkloadRoutes {
  routes: WorkloadRoute[]
  /**
   * The namespace's addresses on networks, without prefix length. Any other interface with a default route leads
   * outside.
   */
  addresses: string[]
  /** The ports that ovl publishes; a runtime may publish further ports. Null if no connection comes in from outside. */
  published: PortRange[] | null
  /** True if this is a guest's tap namespace, which forwards the guest's packets. */
  isGuest: boolean
}

const PRECEDENCE: readonly Selector["kind"][] = ["name", "label", "addresses", "any"]

/** Returns whether the endpoint gets the route. A router does not get its own; hosts and router namespaces get none. */
export function isRouteOf(route: RouteRecord, endpoint: EndpointRecord): boolean {
  if (isHost(endpoint) || isRouterEndpoint(endpoint)) return false
  if (route.via !== undefined && selects({ kind: "name", name: route.via }, endpoint)) return false
  return selects(parseSelector(route.from), endpoint)
}

/**
 * Returns the routes that an endpoint gets. Among routes with the same destination, the one with the narrowest kind of
 * selector wins, then the oldest.
 */
export function routesOfEndpoint(
  clusterState: ClusterState,
  endpoint: EndpointRecord,
  routes: Iterable<RouteRecord> = clusterState.routesOf(endpoint.networkId),
): RouteRecord[] {
  const rank = ({ from }: RouteRecord) => PRECEDENCE.indexOf(parseSelector(from).kind)
  const own = sortedRoutes(routes).filter((route) => isRouteOf(route, endpoint))
  const byDestination = Map.groupBy(
    own.sort((a, b) => rank(a) - rank(b)),
    ({ to }) => to,
  )
  return Array.from(byDestination.values(), ([first]) => first!)
}

/**
 * Returns the network route that takes a workload's packets to the address, given the workload's endpoints. A narrower
 * route that the workload has set itself would override it.
 */
export function routeTo(
  clusterState: ClusterState,
  endpoints: readonly EndpointRecord[],
  address: string,
): RouteRecord | null {
  const ip = parseIp(address)
  const covering = endpoints
    .flatMap((endpoint) => routesOfEndpoint(clusterState, endpoint))
    .flatMap((route) => destinationsOf(route).map((dst) => ({ route, subnet: parseSubnet(dst) })))
    .filter(({ subnet }) => ip !== null && subnetContains(subnet, ip))
  return covering.sort((a, b) => b.subnet.prefix - a.subnet.prefix)[0]?.route ?? null
}

/**
 * Returns the routes for the namespace that has `endpoints`, or null if it gets none. If two networks have a route to
 * the same destination, the older endpoint's route wins.
 */
export function workloadRoutes(
  clusterState: ClusterState,
  endpoints: readonly EndpointRecord[],
  routerOf: (route: RouteRecord) => EndpointRecord | null,
): WorkloadRoutes | null {
  const order = ({ created, ifname }: EndpointRecord) => `${created} ${ifname}`
  const all = sortedBy(endpoints, order).flatMap((endpoint) =>
    routesOfEndpoint(clusterState, endpoint).map((route) => ({ route, endpoint })),
  )
  if (all.length === 0) return null
  const routes = new Map<string, WorkloadRoute>()
  for (const { route, endpoint } of all)
    for (const dst of destinationsOf(route))
      routes.getOrInsertComputed(dst, () => ({ dst, hop: hopOf(endpoint, routerOf(route), dst) }))
  return {
    routes: [...routes.values()],
    addresses: endpoints.flatMap(bareAddressesOf),
    published: publishedPorts(clusterState, endpoints),
    isGuest: endpoints.some(isGuest),
  }
}

function hopOf(endpoint: EndpointRecord, router: EndpointRecord | null, dst: string): WorkloadRoute["hop"] {
  const addressOf = (of: EndpointRecord) => addressesOf(of).find((each) => familyOf(each) === familyOf(dst))
  const from = addressOf(endpoint)
  const via = router && addressOf(router)
  return from && via ? { via: bareIp(via), from: bareIp(from) } : null
}

/**
 * Returns the ports at which connections from outside may arrive. The ports of all published services of the networks
 * count, because a container may join the network at any moment.
 */
function publishedPorts(clusterState: ClusterState, endpoints: readonly EndpointRecord[]): PortRange[] | null {
  const own = endpoints.flatMap(({ ports = [] }) =>
    ports.map(({ protocol, port, count }) => ({ protocol, first: port, last: port + count - 1 })),
  )
  const services = clusterState.publishedServices
    .values()
    .filter(({ networkId }) => endpoints.some((each) => each.networkId === networkId))
  const serviceTargets = [...services].flatMap(({ ports, previous, leaving }) =>
    [...ports, ...(previous?.ports ?? []), ...(leaving?.ports ?? [])].map(targetRange),
  )
  const ranges = new Map([...own, ...serviceTargets].map((range) => [JSON.stringify(range), range]))
  const hasRuntime = endpoints.some((each) => ["container", "followed"].includes(kindOf(each)))
  return ranges.size > 0 || hasRuntime ? [...ranges.values()] : null
}
