/**
 * The routes of workloads through a router on one of their networks. This file avoids zod, because the command line
 * checks routes too.
 */
import { OvlError } from "../../base/errors.ts"
import {
  ADDRESS_BITS,
  canonicalIp,
  familyOf,
  formatSubnet,
  parseIp,
  parseSubnet,
  whyNotAssignable,
  withoutPrefix,
} from "../addresses/ip.ts"
import { subnetOfAddress, subnetTexts } from "../addresses/network-subnets.ts"
import type { EndpointRecord, EndpointRoute } from "../endpoints/endpoint.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { newProblem, type Problem } from "../problem.ts"

/** The IPv4 destinations of multicast and limited broadcast. */
export const IPV4_GROUPS = ["224.0.0.0/4", "255.255.255.255/32"]

/** Parses `default=VIA`, `CIDR=VIA` or `ADDRESS=VIA`. Errors: route_invalid (usage). */
export function parseRoute(text: string): EndpointRoute {
  const [destination = "", gateway = "", ...rest] = text.split("=").map((part) => part.trim())
  const via = canonicalIp(gateway)
  if (via === null || rest.length > 0) throw routeInvalid(text, "not a destination and a router's address")
  if (destination === "default") return { dst: "default", via }
  if (familyOf(destination) !== familyOf(via) && parseIp(destination.split("/")[0]!))
    throw routeInvalid(text, "destination and router are of different address families")
  const prefix = destination.includes("/") ? destination : `${destination}/${ADDRESS_BITS[familyOf(via)]}`
  const subnet = parseSubnet(prefix, "route_invalid")
  return { dst: subnet.prefix === 0 ? "default" : formatSubnet(subnet), via }
}

function routeInvalid(text: string, why: string, hint = "for example: default=10.1.0.254 or 10.2.0.0/24=10.1.0.254") {
  return new OvlError("route_invalid", `route ${text}: ${why}`, { hint })
}

/** Parses and checks the routes of a workload on these networks. Errors: route_invalid (usage). */
export function parseRoutes(
  texts: readonly string[],
  networks: readonly Pick<NetworkRecord, "subnets">[],
): EndpointRoute[] {
  const subnets = networks.flatMap((network) => network.subnets)
  const routes = new Map<string, EndpointRoute>()
  for (const text of texts) {
    const route = parseRoute(text)
    const { dst, via } = route
    checkRouter(via, subnets, `route ${text}`)
    if (subnets.some(({ subnet }) => subnet === dst))
      throw routeInvalid(text, `the workload is on ${dst} itself`, "leave the route out")
    const key = `${familyOf(via)} ${dst}`
    if ((routes.get(key) ?? route).via !== via) throw routeInvalid(text, `a second route to ${dst}`, "leave one out")
    routes.set(key, route)
  }
  return [...routes.values()]
}

/** The canonical addresses of `--router`, IPv4 first. Errors: route_invalid (usage). */
export function parseRouters(texts: readonly string[], subnets: NetworkRecord["subnets"]): string[] {
  const routers = texts.map((text) => checkRouter(withoutPrefix(text, subnets), subnets, "router"))
  if (new Set(routers.map(familyOf)).size === routers.length) return routers.sort((a, b) => familyOf(a) - familyOf(b))
  throw new OvlError("route_invalid", `routers ${routers.join(", ")}: a network has one of each address family`, {
    hint: "let the routers share one address, with --allow-spoof and --multicast",
  })
}

/** Checks that a router's address is an assignable address of one of the subnets, and returns it in canonical form. */
function checkRouter(text: string, subnets: NetworkRecord["subnets"], subject: string): string {
  const listed = subnetTexts(subnets).join(" or ")
  const hint = listed
    ? `name the address of a workload or guest in ${listed}`
    : "a router needs a network with --subnet"
  const refuse = (why: string) => new OvlError("route_invalid", `${subject}: ${text}: ${why}`, { hint })
  const address = canonicalIp(text)
  if (address === null) throw refuse("not an IP address")
  const own = subnetOfAddress(subnets, address)
  if (!own) throw refuse("on none of the subnets")
  const unusable = whyNotAssignable(parseSubnet(own.subnet), parseIp(address)!)
  if (unusable) throw refuse(unusable)
  if (own.gateway === address) throw refuse("it is ovl's gateway, which forwards nothing")
  return address
}

/**
 * Returns the routes of a workload that belong to its endpoint on `network`. A route belongs to the first network in
 * `all` whose subnet contains its router.
 */
export function routesOn(
  network: NetworkRecord,
  all: readonly NetworkRecord[],
  routes: readonly EndpointRoute[],
): EndpointRoute[] {
  return routes.filter(({ via }) => all.find(({ subnets }) => subnetOfAddress(subnets, via))?.id === network.id)
}

/**
 * Warns of a workload's routes through another workload whose forwarded packets the anti-spoofing rules drop. `joined`
 * has the networks of the workload `name`.
 */
export function droppedRouteWarnings(
  name: string,
  joined: readonly NetworkRecord[],
  routes: readonly EndpointRoute[],
): Problem[] {
  return joined.flatMap((network): Problem[] => {
    const dropped = routesOn(network, joined, routes).find(({ via }) => !isRouter(network, [via]))
    if (!dropped || network.allowSpoof) return []
    const message = `workload ${name}: network ${network.name} drops what ${dropped.via} forwards, so the route to ${dropped.dst} gets no answers`
    const hint = `create the network with --allow-spoof, or with --router ${dropped.via}`
    return [newProblem("route_not_forwarded", { message, hint })]
  })
}

/**
 * Whether one of an endpoint's addresses is a `--router` address of the network. Such an address is assigned only on
 * request.
 */
export function isRouter(
  { routers = [] }: Pick<NetworkRecord, "routers">,
  addresses: readonly (string | null | undefined)[],
): boolean {
  return addresses.some((address) => routers.includes(canonicalIp(address?.split("/")[0] ?? "") ?? ""))
}

/** An interface with its addresses, or those that were requested for it. */
interface Connection {
  network: Pick<NetworkRecord, "routers" | "internal">
  ip?: string | null
  ip6?: string | null
}

/** Returns the default routes through the network's `--router`. The router itself gets none. */
export function routerRoutes({ network, ip, ip6 }: Connection): EndpointRoute[] {
  return isRouter(network, [ip, ip6]) ? [] : (network.routers ?? []).map((via) => ({ dst: "default", via }))
}

/**
 * Whether the connection can carry a default route, through the network's router or else an egress interface. A
 * workload's default route is on the first such network.
 */
export function isWayOut(connection: Connection): boolean {
  return !connection.network.internal || routerRoutes(connection).length > 0
}

export function isDefaultRoute({ dst }: EndpointRoute): boolean {
  return dst === "default"
}

/** Whether the endpoint carries its workload's default route, by the egress interface or by a router. */
export function hasDefaultRoute({ egress, routes = [] }: EndpointRecord): boolean {
  return egress !== null || routes.some(isDefaultRoute)
}

export function routeByItself({ dst, via }: EndpointRoute): OvlError {
  return routeInvalid(
    `${dst}=${via}`,
    "the router is the workload's own address",
    "choose another address for one of them",
  )
}

/**
 * Returns the error for publishing ports of a workload whose default route is a router: the replies would leave through
 * that router.
 */
export function portsBehindRouter(workload: string, router: string): OvlError {
  return new OvlError("port_without_egress", `cannot publish ports of ${workload}: its default route is ${router}`, {
    hint: "publish the port at the router, and let that forward it",
  })
}
