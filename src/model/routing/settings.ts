/** A route as users write it and as it is stored. This file avoids zod, so that the command line can check it too. */
import { OvlError } from "../../base/errors.ts"
import { ADDRESS_BITS, formatSubnet, parseIp, parseSubnet, subnetContainsSubnet } from "../addresses/ip.ts"
import { checkIfname } from "../name-rule.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { formatSelector, parseSelector } from "../services/selector.ts"
import type { RouteRecord, RouteSpec, RouteView } from "./route.ts"

/** The most routes in a cluster. */
export const ROUTES_MAX = 4_096
/** The most routes of one network. Each endpoint of the network has up to two kernel routes for each of them. */
export const NETWORK_ROUTES_MAX = 64
export const ROUTE_NODES_MAX = 4

export const DEFAULT_DESTINATION = "default"

export interface RouteSettings extends Pick<RouteRecord, "to" | "from" | "via" | "device"> {
  /** The route's nodes, as the user wrote them. */
  nodes?: string[]
}

/**
 * Validates a route and normalises its texts, so that two spellings of one route are equal. Errors: route_invalid,
 * selector_invalid, ifname_invalid (usage).
 */
export function routeSettings({
  to,
  from = "any",
  via,
  nodes = [],
  device,
}: Omit<RouteSpec, "network">): RouteSettings {
  const common = { to: canonicalDestination(to), from: formatSelector(parseSelector(from)) }
  if ((via === undefined) === (nodes.length === 0))
    throw routeInvalid(common.to, "needs either a workload or a node", "give --via WORKLOAD or --node NODE, not both")
  if (via !== undefined) {
    if (device !== undefined) throw routeInvalid(common.to, "--device is an interface of a node", "use it with --node")
    const selector = parseSelector(via)
    if (selector.kind === "name") return { ...common, via: selector.name }
    throw routeInvalid(common.to, `--via ${formatSelector(selector)} is not a name`, "give a workload's name or alias")
  }
  if (nodes.length > ROUTE_NODES_MAX)
    throw routeInvalid(common.to, `has more than ${ROUTE_NODES_MAX} nodes`, "leave some out")
  if (device === undefined) return { ...common, nodes }
  checkIfname(device)
  if (common.to === DEFAULT_DESTINATION)
    throw routeInvalid(common.to, "--device leads only to the LAN of that interface", "give the LAN's subnet in --to")
  return { ...common, nodes, device }
}

/**
 * Normalises a destination. `0.0.0.0/0` and `::/0` both become `default`: a default route for only one family would let
 * the other family leave by another path.
 */
function canonicalDestination(text: string): string {
  if (text.toLowerCase() === DEFAULT_DESTINATION) return DEFAULT_DESTINATION
  const ip = parseIp(text)
  const subnet = parseSubnet(ip ? `${text}/${ADDRESS_BITS[ip.family]}` : text, "route_invalid")
  if (subnet.prefix === 0) return DEFAULT_DESTINATION
  const special = NOT_ROUTED.find((range) => subnetContainsSubnet(parseSubnet(range), subnet))
  if (special) throw routeInvalid(text, `no router forwards packets to ${special}`, "give the subnet of other hosts")
  return formatSubnet(subnet)
}

/** The ranges that no router forwards to: loopback, multicast and IPv6 link-local addresses. */
const NOT_ROUTED = ["127.0.0.0/8", "224.0.0.0/4", "::1/128", "fe80::/10", "ff00::/8"]

/** The prefixes that the route covers: one, or for `default` all addresses of both families. */
export function destinationsOf({ to }: Pick<RouteRecord, "to">): string[] {
  return to === DEFAULT_DESTINATION ? ["0.0.0.0/0", "::/0"] : [to]
}

/** Throws route_invalid (usage) if the network cannot have the route. */
export function checkRouteOn(
  network: Pick<NetworkRecord, "name" | "subnets">,
  { to, device }: Pick<RouteRecord, "to" | "device">,
): void {
  const subnets = network.subnets.map(({ subnet }) => parseSubnet(subnet))
  if (subnets.length === 0)
    throw routeInvalid(to, `network ${network.name} has no addresses`, "a route needs a network with --subnet")
  if (to === DEFAULT_DESTINATION) return
  const destination = parseSubnet(to)
  const own = subnets.find((subnet) => subnetContainsSubnet(subnet, destination))
  if (own) {
    const why = `lies in ${formatSubnet(own)}, which is network ${network.name} itself`
    throw routeInvalid(to, why, "give the network a subnet that differs from the destination")
  }
  if (!subnets.some(({ family }) => family === destination.family)) {
    const why = `network ${network.name} has no IPv${destination.family} subnet`
    throw routeInvalid(to, why, "a route needs a network with a subnet of its family")
  }
  const outside = subnets.find(
    (subnet) => subnet.family === destination.family && !subnetContainsSubnet(destination, subnet),
  )
  if (device !== undefined && outside) {
    const why = `${formatSubnet(outside)} of network ${network.name} is no part of that LAN`
    throw routeInvalid(to, why, "create the network with an unused part of the LAN as --subnet, or leave out --device")
  }
}

/** Describes a route for messages: `to 192.168.7.0/24`, plus `from label:mail=out` unless it is for all workloads. */
export function describeRoute({ to, from }: Pick<RouteRecord, "to" | "from">): string {
  return `to ${to}${from === "any" ? "" : ` from ${from}`}`
}

/** Returns the names of a route's nodes, as in `nas` and `pi (removed)`. */
export function nodeTexts({ nodes = [], removedNodes = [] }: Pick<RouteView, "nodes" | "removedNodes">): string[] {
  return nodes.map((name) => (removedNodes.includes(name) ? `${name} (removed)` : name))
}

/** Describes a route's router for listings: a workload's name, or `node nas, pi on eth0`. */
export function viaText(route: RouteView): string {
  return route.via ?? `node ${nodeTexts(route).join(", ")}${route.device ? ` on ${route.device}` : ""}`
}

export function routeInvalid(to: string, why: string, hint: string): OvlError {
  return new OvlError("route_invalid", `route to ${to.slice(0, 100)}: ${why}`, { hint })
}
