/** What the routes of its networks mean for one namespace, and for the ports of their routers. Pure. */
import { bareIp, familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { isGuest, isHost, isRouteRelay, kindOf } from "../endpoint-kind.ts"
import { selects } from "../services/members.ts"
import { parseSelector, type Selector } from "../services/selector.ts"
import type { RouteRecord } from "./route.ts"
import { destinationsOf } from "./settings.ts"
import { sortedRoutes } from "./view.ts"

export interface WorkloadRoute {
  dst: string
  /** The router's address, and the workload's own on that network. Null: the destination is unreachable. */
  hop: { via: string; from: string } | null
}

export interface PortRange {
  protocol: "tcp" | "udp"
  first: number
  last: number
}

export interface WorkloadRoutes {
  routes: WorkloadRoute[]
  /** Its addresses on networks, without prefix length. Any other interface with a default route is a way out. */
  addresses: string[]
  /** The ports that ovl publishes. Null if no connection comes in by a way out; a runtime may publish further ports. */
  published: PortRange[] | null
  /** The namespace is a guest's relay, which forwards the packets. */
  isGuest: boolean
}

const PRECEDENCE: readonly Selector["kind"][] = ["name", "label", "addresses", "any"]

/** Whether the route is for this member. A router does not get its own, and hosts and relays get none. */
export function isRouteOf(route: RouteRecord, endpoint: EndpointRecord): boolean {
  if (isHost(endpoint) || isRouteRelay(endpoint)) return false
  if (route.via !== undefined && selects({ kind: "name", name: route.via }, endpoint)) return false
  return selects(parseSelector(route.from), endpoint)
}

/**
 * The routes of a member, of those with one destination the first: that with the narrowest kind of selector, then the
 * oldest.
 */
export function routesOfMember(catalog: Catalog, endpoint: EndpointRecord): RouteRecord[] {
  const rank = ({ from }: RouteRecord) => PRECEDENCE.indexOf(parseSelector(from).kind)
  const own = sortedRoutes(catalog.routesOf(endpoint.networkId)).filter((route) => isRouteOf(route, endpoint))
  const byDestination = Map.groupBy(
    own.sort((a, b) => rank(a) - rank(b)),
    ({ to }) => to,
  )
  return Array.from(byDestination.values(), ([first]) => first!)
}

/** The route that takes the packets of a workload with these endpoints to the address, unless a narrower one of its own does. */
export function routeTo(catalog: Catalog, endpoints: readonly EndpointRecord[], address: string): RouteRecord | null {
  const ip = parseIp(address)
  const covering = endpoints
    .flatMap((endpoint) => routesOfMember(catalog, endpoint))
    .flatMap((route) => destinationsOf(route).map((dst) => ({ route, subnet: parseSubnet(dst) })))
    .filter(({ subnet }) => ip !== null && subnetContains(subnet, ip))
  return covering.sort((a, b) => b.subnet.prefix - a.subnet.prefix)[0]?.route ?? null
}

/** `endpoints` are those of one namespace. Of two networks with one destination, the older endpoint's wins. Null: no route. */
export function workloadRoutes(
  catalog: Catalog,
  endpoints: readonly EndpointRecord[],
  routerOf: (route: RouteRecord) => EndpointRecord | null,
): WorkloadRoutes | null {
  const order = ({ created, ifname }: EndpointRecord) => `${created} ${ifname}`
  const all = endpoints
    .toSorted((a, b) => (order(a) < order(b) ? -1 : 1))
    .flatMap((endpoint) => routesOfMember(catalog, endpoint).map((route) => ({ route, endpoint })))
  if (all.length === 0) return null
  const routes = new Map<string, WorkloadRoute>()
  for (const { route, endpoint } of all)
    for (const dst of destinationsOf(route))
      routes.getOrInsertComputed(dst, () => ({ dst, hop: hopOf(endpoint, routerOf(route), dst) }))
  return {
    routes: [...routes.values()],
    addresses: endpoints.flatMap(addressesOf).map(bareIp),
    published: publishedPorts(catalog, endpoints),
    isGuest: endpoints.some(isGuest),
  }
}

function hopOf(endpoint: EndpointRecord, router: EndpointRecord | null, dst: string): WorkloadRoute["hop"] {
  const addressOf = (of: EndpointRecord) => addressesOf(of).find((each) => familyOf(each) === familyOf(dst))
  const [from, via] = [addressOf(endpoint), router && addressOf(router)]
  return from && via ? { via: bareIp(via), from: bareIp(from) } : null
}

/** A container may be a member of a service or not at any moment, so all of the network count. */
function publishedPorts(catalog: Catalog, endpoints: readonly EndpointRecord[]): PortRange[] | null {
  const own = endpoints.flatMap(({ ports = [] }) =>
    ports.map(({ protocol, port, count }) => ({ protocol, first: port, last: port + count - 1 })),
  )
  const services = catalog.publishedServices
    .values()
    .filter(({ networkId }) => endpoints.some((each) => each.networkId === networkId))
  const ofServices = [...services].flatMap(({ ports, previous, leaving }) =>
    [...ports, ...(previous?.ports ?? []), ...(leaving?.ports ?? [])].map(({ protocol, target }) => ({
      protocol,
      first: target,
      last: target,
    })),
  )
  const ranges = new Map([...own, ...ofServices].map((range) => [JSON.stringify(range), range]))
  const hasRuntime = endpoints.some((each) => ["container", "followed"].includes(kindOf(each)))
  return ranges.size > 0 || hasRuntime ? [...ranges.values()] : null
}
