/** Finds the routing rule, route or sysctl that stops a packet. Pure. */
import { shellWord } from "../../base/shell-word.ts"
import { familyOf, formatSubnet, subnetOfInterface } from "../../model/addresses/ip.ts"
import { notForwardedText, rpFilterText } from "../../model/diagnostics/drop-causes.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { deviceSysctl } from "../../model/kernel/dataplane.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { type KernelRoute, MAIN_TABLE } from "../../netlink/route.ts"
import { exitOf, formerDefaultRoute, holderOf, type NetworkStack, type Passage, routeBack } from "./passage.ts"
import { bestRoute, contains, devicesOf, prefixLength } from "./route-walk.ts"

const LOCAL_TABLE = 255
const REFUSING_TYPES = ["blackhole", "unreachable", "prohibit"]
const RP_FILTER_STRICT = 1
/** A route with a shorter prefix is not for one network, but replaces a part of the default route. */
const NETWORK_PREFIX_MIN = 7

/** Returns the rule or route that refuses the packet, or that delivers it to the wrong side of the host. */
export function refusedRoute(passage: Passage): FoundCause | null {
  const { stack, decision, query, way } = passage
  const { rule, route } = decision
  const { to } = query
  const ip = ipCommand(to)
  if (rule === null) {
    const hasDefault = stack.routes.some(({ dst, table }) => dst === "default" && table === MAIN_TABLE)
    const lookup = way === "input" ? "pref 0 lookup local" : "pref 32766 lookup main"
    if (bestRoute(stack.routes, way === "input" ? LOCAL_TABLE : MAIN_TABLE, to))
      return { text: `no routing rule leads to the route to ${to}`, hint: `${ip} rule add ${lookup}` }
    const text = `there is no route to ${to}${hasDefault ? "" : ", and no default route"}`
    return {
      text,
      hint: `${ip} route add ${subnetRoute(stack, to) ?? formerDefaultRoute(stack) ?? "default via GATEWAY"}`,
    }
  }
  if (route === null) {
    const text = `the routing rule ${rule.priority} (${rule.action}) refuses packets to ${to}`
    return { text, hint: `${ip} rule del pref ${rule.priority} ${rule.action}` }
  }
  if (REFUSING_TYPES.includes(route.type)) {
    const named = routeText(stack, route)
    // A refusing default route is a kill switch, which the operator may want to keep.
    const removal = `${ip} route del ${named}`
    const remedy =
      route.dst === "default" ? { hint: `${ip} route show table ${route.table}`, removal } : { hint: removal }
    return { text: `the route \`${named}\`${chosenBy(passage)} refuses packets to ${to}`, ...remedy }
  }
  const isOwn = holderOf(stack, to) !== null || route.table === LOCAL_TABLE
  if (isOwn === (route.type === "local") || route.table === LOCAL_TABLE) return null
  const effect = isOwn
    ? `sends packets for this host's own address ${to} out of the host`
    : `keeps packets to ${to} on this host`
  return {
    text: `the route \`${routeText(stack, route)}\`${chosenBy(passage)} ${effect}`,
    hint: `${ip} rule show`,
    removal: routeRemoval(passage, route),
  }
}

/**
 * Returns the route that takes the packet to another device than expected. Unless the caller names the device, that is
 * the one with the packet's source address, or else the one that the main table would choose.
 */
export function divertedRoute(passage: Passage): FoundCause | null {
  const { stack, packet, decision, exit, query, way } = passage
  const { rule, route } = decision
  if (!rule || !route || !exit) return null
  const main = bestRoute(stack.routes, MAIN_TABLE, query.to)
  const ofMain = exitOf(stack, { rule, route: main })
  const holder = way === "output" ? holderOf(stack, packet.from) : null
  const reachesTarget = (index: number) =>
    bestRoute(
      stack.routes.filter((each) => devicesOf(each).includes(index)),
      MAIN_TABLE,
      query.to,
    ) !== null
  const expected = packet.leavesBy ?? (holder && reachesTarget(holder.index) ? holder : ofMain)?.name
  const used = stack.links.filter(({ index }) => devicesOf(route).includes(index))
  if (expected === undefined || used.some(({ name }) => name === expected)) return null
  // ovl's own rules and routes lead to its own devices on purpose.
  if (packet.leavesBy === undefined && exit.name.startsWith("ovl")) return null
  // A node whose address is on a VPN's device is meant to use that device, also if only the VPN's table leads there.
  const home = holder ?? holderOf(stack, packet.nodeAddress ?? null)
  if (packet.leavesBy === undefined && used.some(({ index }) => index === home?.index)) return null
  const ip = ipCommand(query.to)
  return {
    text: `the route \`${routeText(stack, route)}\`${chosenBy(passage)} sends packets to ${query.to} by ${exit.name}, not by ${expected}`,
    // The route may be the only way to the destination, as to a VPN's own resolver, so the hint must not bypass it.
    hint: `${ip} rule show; ${ip} route show table all match ${query.to}`,
    // A default route of the main table is taken only because a better route is missing.
    ...((route.dst !== "default" || route.table !== MAIN_TABLE) && { removal: routeRemoval(passage, route) }),
  }
}

/** Returns the route of the main table that takes the packet away from the device of a default route, as a VPN's does. */
export function overridingRoute({ stack, packet, decision: { rule, route }, exit, query }: Passage): FoundCause | null {
  if (!route || !exit || route.table !== MAIN_TABLE || prefixLength(route) >= NETWORK_PREFIX_MIN) return null
  // A node whose address is on the route's device is meant to use that device.
  const home = holderOf(stack, packet.nodeAddress ?? packet.from)
  if (packet.leavesBy !== undefined || (home && devicesOf(route).includes(home.index))) return null
  const defaults = stack.routes.filter((each) => each.dst === "default" && each !== route)
  const usual = exitOf(stack, { rule, route: bestRoute(defaults, MAIN_TABLE, query.to) })
  if (!usual || devicesOf(route).includes(usual.index)) return null
  return {
    text: `the route \`${routeText(stack, route)}\` overrides the default route by ${usual.name}, and sends packets to ${query.to} by ${exit.name}`,
    hint: `${ipCommand(query.to)} route show match ${query.to}`,
    removal: `${ipCommand(query.to)} route del ${routeText(stack, route)}`,
  }
}

/** Returns the route that takes a packet for a neighbour away from the subnet's device, or to a gateway. */
export function shadowingRoute({ stack, decision: { route }, exit, query: { to } }: Passage): FoundCause | null {
  if (!route || !exit || exit.name.startsWith("ovl")) return null
  const wider = stack.routes.filter((each) => prefixLength(each) < prefixLength(route))
  const usual = bestRoute(wider, route.table, to)
  if (usual?.type !== "unicast" || usual.dst === "default" || usual.via) return null
  if (!route.via && devicesOf(usual).includes(exit.index)) return null
  return {
    text: `the route \`${routeText(stack, route)}\` overrides \`${routeText(stack, usual)}\` for ${to}`,
    hint: `${ipCommand(to)} route show match ${to}`,
    removal: `${ipCommand(to)} route del ${routeText(stack, route)}`,
  }
}

export function forwardingOff({ way, arrival, stack, query }: Passage): FoundCause | null {
  if (way !== "forward") return null
  const family = familyOf(query.to)
  const key = family === 4 && arrival ? deviceSysctl(4, arrival.name, "forwarding") : FORWARDING_KEYS[family]
  if (stack.sysctl(key) !== "0") return null
  // Since Linux 6.17 a single device can forward IPv6 while the host does not.
  if (family === 6 && arrival && stack.sysctl(deviceSysctl(6, arrival.name, "force_forwarding")) === "1") return null
  return { text: notForwardedText("the host", query.to, key), hint: `sysctl -w ${shellWord(`${key}=1`)}` }
}

/** Repeats the test of `__fib_validate_source` in net/ipv4/fib_frontend.c. */
export function reversePathFilter({ arrival, stack, query }: Passage): FoundCause | null {
  const { from, to } = query
  // A packet on loopback keeps the route with which it was sent, so its source is not validated.
  if (arrival === null || arrival.name === "lo" || from === null || familyOf(from) === 6) return null
  const keys = ["all", arrival.name].map((device) => deviceSysctl(4, device, "rp_filter"))
  const mode = Math.max(...keys.map((key) => Number(stack.sysctl(key))))
  const back = routeBack(stack, from, to)
  const route = back.route?.type === "unicast" ? back.route : null
  if (mode === 0 || (route && (mode !== RP_FILTER_STRICT || devicesOf(route).includes(arrival.index)))) return null
  const why = route ? `its route back is \`${routeText(stack, route)}\`` : "it has no route back"
  // The kernel uses the higher of the two values, so the loose mode (2) on the device outweighs a strict `all`.
  const hint = route ? `sysctl -w ${shellWord(`${keys[1]}=2`)}` : `ip -4 route show table all match ${from}`
  return { text: rpFilterText("the host", from, arrival.name, why), hint }
}

/** Returns the command that removes the route, or the rule that chooses its table. */
function routeRemoval({ stack, query, decision: { rule } }: Passage, route: KernelRoute): string {
  const isChosen = rule && route.table !== MAIN_TABLE
  return `${ipCommand(query.to)} ${isChosen ? `rule del pref ${rule.priority} table ${route.table}` : `route del ${routeText(stack, route)}`}`
}

/** Returns the route to the subnet of a device that contains the address, in the syntax of `ip route`. */
function subnetRoute({ addresses, links }: NetworkStack, to: string): string | null {
  const own = addresses.find(({ address, prefixLength }) => contains(`${address}/${prefixLength}`, to))
  const device = links.find(({ index }) => index === own?.index)
  return own && device
    ? `${formatSubnet(subnetOfInterface(`${own.address}/${own.prefixLength}`))} dev ${shellWord(device.name)}`
    : null
}

function ipCommand(address: string): string {
  return familyOf(address) === 4 ? "ip" : "ip -6"
}

function chosenBy({ decision: { rule, route } }: Passage): string {
  return rule && route?.table !== MAIN_TABLE ? `, chosen by the routing rule ${rule.priority},` : ""
}

/** Returns the route in the syntax of `ip route`. */
function routeText({ links }: NetworkStack, { type, dst, via, index, table }: KernelRoute): string {
  const device = REFUSING_TYPES.includes(type) ? undefined : links.find((link) => link.index === index)
  const parts = [type !== "unicast" && type, dst, via && `via ${via}`, device && `dev ${device.name}`]
  return [...parts, table !== MAIN_TABLE && `table ${table}`].filter(Boolean).join(" ")
}
