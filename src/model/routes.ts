/** Routes of workloads by a router on one of their networks. Without zod, because the command line checks them too. */
import { OvlError } from "../base/errors.ts"
import {
  ADDRESS_BITS,
  canonicalIp,
  familyOf,
  formatSubnet,
  parseIp,
  parseSubnet,
  whyNotAssignable,
  withoutPrefix,
} from "./addresses/ip.ts"
import { subnetOfAddress } from "./addresses/network-subnets.ts"
import type { EndpointRecord, Route } from "./endpoint.ts"
import type { NetworkRecord } from "./network.ts"
import type { Problem } from "./node.ts"

/** Multicast and limited broadcast. */
export const IPV4_GROUPS = ["224.0.0.0/4", "255.255.255.255/32"]

/** `default=VIA`, `CIDR=VIA` or `ADDRESS=VIA`. Errors: route_invalid (usage). */
export function parseRoute(text: string): Route {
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

/** The routes of a workload on these networks. Errors: route_invalid (usage). */
export function parseRoutes(texts: readonly string[], networks: readonly Pick<NetworkRecord, "subnets">[]): Route[] {
  const subnets = networks.flatMap((network) => network.subnets)
  const routes = new Map<string, Route>()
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

/** Returns the canonical address. */
function checkRouter(text: string, subnets: NetworkRecord["subnets"], subject: string): string {
  const listed = subnets.map(({ subnet }) => subnet).join(" or ")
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

/** Those of a workload's routes that belong to its endpoint on `network`: the first one with the router's subnet. */
export function routesOn(network: NetworkRecord, all: readonly NetworkRecord[], routes: readonly Route[]): Route[] {
  return routes.filter(({ via }) => all.find(({ subnets }) => subnetOfAddress(subnets, via))?.id === network.id)
}

/** For the routes of a workload by another one whose forwarded packets anti-spoofing drops. `joined`: its networks. */
export function droppedRouteWarnings(
  name: string,
  joined: readonly NetworkRecord[],
  routes: readonly Route[],
): Problem[] {
  return joined.flatMap((network): Problem[] => {
    const dropped = routesOn(network, joined, routes).find(({ via }) => !isRouter(network, [via]))
    if (!dropped || network.allowSpoof) return []
    const message = `workload ${name}: network ${network.name} drops what ${dropped.via} forwards, so the route to ${dropped.dst} gets no answers`
    const hint = `create the network with --allow-spoof, or with --router ${dropped.via}`
    return [{ code: "route_not_forwarded", level: "warning", message, hint }]
  })
}

/** True for the endpoint with one of the addresses of `--router`. They are only given out on request. */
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

/** The default routes by the network's `--router`; none for the router itself. */
export function routerRoutes({ network, ip, ip6 }: Connection): Route[] {
  return isRouter(network, [ip, ip6]) ? [] : (network.routers ?? []).map((via) => ({ dst: "default", via }))
}

/** A workload's default route is that of its first such network: by the router, else by an egress interface. */
export function isWayOut(connection: Connection): boolean {
  return !connection.network.internal || routerRoutes(connection).length > 0
}

export function isDefaultRoute({ dst }: Route): boolean {
  return dst === "default"
}

/** The endpoint carries its workload's default route, by the egress interface or by a router. */
export function hasDefaultRoute({ egress, routes = [] }: EndpointRecord): boolean {
  return egress !== null || routes.some(isDefaultRoute)
}

export function routeByItself({ dst, via }: Route): OvlError {
  return routeInvalid(
    `${dst}=${via}`,
    "the router is the workload's own address",
    "choose another address for one of them",
  )
}

/** The answers would leave by the router. */
export function portsBehindRouter(workload: string, router: string): OvlError {
  return new OvlError("port_without_egress", `cannot publish ports of ${workload}: its default route is ${router}`, {
    hint: "publish the port at the router, and let that forward it",
  })
}
