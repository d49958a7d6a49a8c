/**
 * Repeats the kernel's route lookup (net/core/fib_rules.c) in order to learn which rule and route decide it. The kernel
 * itself answers a refused lookup with an error number only. Pure.
 */
import { parseIp, subnetContains, subnetOfInterface } from "../../model/addresses/ip.ts"
import type { KernelRoute } from "../../netlink/route.ts"
import type { AnyRule } from "../../netlink/rule.ts"

export interface RouteQuery {
  to: string
  from: string | null
  /** The device at which the packet arrives; `lo` for a locally sent packet. */
  device: string | null
  mark: number
  protocol: number
  port?: number
  sourcePort?: number
}

/** The rule that ends a lookup and its route. A refusing rule has no route, and a lookup without a result has neither. */
export interface RouteDecision {
  rule: AnyRule | null
  route: KernelRoute | null
}

export interface Routing {
  rules: readonly AnyRule[]
  routes: readonly KernelRoute[]
}

export function walkRoutes({ rules, routes }: Routing, query: RouteQuery): RouteDecision {
  let firstPriority = 0
  for (const rule of rules) {
    if (rule.priority < firstPriority || selects(rule, query) === rule.isInverted) continue
    if (rule.action === "goto") firstPriority = rule.target
    if (rule.action === "goto" || rule.action === "nop") continue
    if (rule.action !== "lookup") return { rule, route: null }
    const route = bestRoute(routes, rule.table, query.to)
    if (route === null || route.type === "throw") continue
    if (route.type !== "unicast" || prefixLength(route) > (rule.suppressPrefix ?? -1)) return { rule, route }
  }
  return { rule: null, route: null }
}

/** Returns the table's route to the address that has the longest prefix, and among those the lowest metric. */
export function bestRoute(routes: readonly KernelRoute[], table: number, to: string): KernelRoute | null {
  const matching = routes.filter((route) => route.table === table && contains(route.dst, to))
  return matching.sort((a, b) => prefixLength(b) - prefixLength(a) || a.metric - b.metric)[0] ?? null
}

/** Returns the indexes of the devices by which the route leaves. */
export function devicesOf({ index, paths }: KernelRoute): number[] {
  return index === null ? paths.map((path) => path.index) : [index]
}

function selects(rule: AnyRule, query: RouteQuery): boolean {
  const isInRange = (range: readonly [number, number] | undefined, port = 0) =>
    range === undefined || (range[0] <= port && port <= range[1])
  return (
    !rule.isForOthers &&
    (rule.source === null || (query.from !== null && contains(rule.source, query.from))) &&
    (rule.dst === undefined || contains(rule.dst, query.to)) &&
    (rule.device === null || rule.device === query.device) &&
    ((rule.mark ^ query.mark) & rule.mask) === 0 &&
    (rule.ipProtocol ?? query.protocol) === query.protocol &&
    isInRange(rule.udpSourcePorts, query.sourcePort) &&
    isInRange(rule.udpDestinationPorts, query.port)
  )
}

export function prefixLength({ dst }: KernelRoute): number {
  return dst === "default" ? 0 : Number(dst.split("/")[1])
}

/** Whether the address is in the prefix. The prefix may have host bits, as the address of an interface has. */
export function contains(prefix: string, address: string): boolean {
  if (prefix === "default") return true
  const ip = parseIp(address)
  return ip !== null && subnetContains(subnetOfInterface(prefix), ip)
}
