/** Finds the VPNs that have taken the host's default route, and keeps a copy of the route that they override. */
import type { Family } from "../../model/addresses/ip.ts"
import { OUTSIDE_ADDRESSES } from "../../model/diagnostics/forwarding.ts"
import { isOverlayDevice } from "../../model/endpoints/host-device.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import { CATCH_ALL_PREFIXES, MAIN_RULE_PRIORITY, UPLINK_TABLE, type Vpn } from "../../model/routing/vpn.ts"
import { RT_TABLE_MAIN, RTPROT_KERNEL } from "../../netlink/constants.ts"
import { link, type NetlinkSocket, route, rule } from "../../netlink/index.ts"
import { devicesOf, prefixLength } from "../causes/route-walk.ts"

/** The actions of routing rules, and the types of routes, that refuse a packet. */
const REFUSALS = ["blackhole", "unreachable", "prohibit"]
export const EVERYTHING = { 4: "0.0.0.0/0", 6: "::/0" } as const

/** Implements `Kernel.vpn`. On a host without a VPN it costs one lookup of a route. */
export function readVpn(host: NetlinkSocket, family: Family): Vpn | null {
  const taken = route.match(host, OUTSIDE_ADDRESSES[family])
  if (taken?.type !== "unicast" || !isCatchAll(taken)) return null
  const isInMain = taken.table === RT_TABLE_MAIN
  if (isInMain && taken.dst === "default") return null
  const rules = isInMain ? null : rulesTo(host, family, taken.table)
  const device = nameOf(host, devicesOf(taken)[0])
  if (device === null || (!isInMain && rules === null)) return null
  const inMain = defaultRoutes(host, family, RT_TABLE_MAIN)
  const uplink = uplinkOf(host, inMain)
  const fallbacks = [inMain[0], ...(rules ? defaultRoutes(host, family, taken.table) : [])]
  const refusal = fallbacks.find((each) => each && REFUSALS.includes(each.type))
  const killSwitch = refusal
    ? `the route \`${refusal.type} default table ${refusal.table}\``
    : refusingRule(host, family, rules)
  return { family, device, prefix: taken.dst, rules, uplink: uplink?.device === device ? null : uplink, killSwitch }
}

/** Names a rule of another program, between the VPN's and that of the main table, that may refuse a workload's reply. */
function refusingRule(host: NetlinkSocket, family: Family, rules: Vpn["rules"]): string | undefined {
  if (!rules) return undefined
  const found = rule
    .listAll(host, family)
    .filter(({ priority }) => priority >= rules.toTable && priority < MAIN_RULE_PRIORITY)
    .filter(({ device }) => [null, EGRESS_BRIDGE_NAME, DOCKER_GATEWAY_BRIDGE].includes(device))
    .filter(({ udpDestinationPorts }) => udpDestinationPorts === undefined)
    .find((each) => REFUSALS.includes(each.action) && !each.isForOthers && (each.mask === 0 || each.isInverted))

  return found && `the routing rule ${found.priority}`
}

function nameOf(host: NetlinkSocket, index: number | null | undefined): string | null {
  return index ? (link.get(host, index)?.name ?? null) : null
}

/** wg-quick's first rule looks up the main table without its default route. */
function rulesTo(host: NetlinkSocket, family: Family, table: number): Vpn["rules"] {
  const forAll = rule.listAll(host, family).filter(({ source, dst, device }) => !source && !dst && !device)
  const toTable = forAll.find((each) => each.table === table && (each.mask === 0 || each.isInverted))?.priority
  if (toTable === undefined || toTable >= MAIN_RULE_PRIORITY) return null
  const suppressing = forAll.find(({ suppressPrefix }) => suppressPrefix !== undefined)
  return { first: Math.min(toTable, suppressing?.priority ?? toTable), toTable }
}

/** Whether the route covers so many addresses that it stands for a default route. */
export function isCatchAll(found: route.KernelRoute): boolean {
  return prefixLength(found) <= CATCH_ALL_PREFIXES[found.family]
}

/** Returns the indexes of the devices of the main table's default routes. */
export function defaultDevices(host: NetlinkSocket, family: Family): number[] {
  return defaultRoutes(host, family, RT_TABLE_MAIN).flatMap(devicesOf)
}

/** Returns the default routes of a table, the preferred one first. */
function defaultRoutes(host: NetlinkSocket, family: Family, table: number): route.KernelRoute[] {
  const defaults = route.list(host, { family, table }).filter(({ dst }) => dst === "default")
  return defaults.sort((a, b) => a.metric - b.metric)
}

function uplinkOf(host: NetlinkSocket, defaults: readonly route.KernelRoute[]): Vpn["uplink"] {
  const best = defaults.find(({ type }) => type === "unicast")
  const path = best?.paths[0] ?? best
  const device = nameOf(host, path?.index)
  return path && device !== null && !isOverlayDevice(device) ? { device, via: path.via } : null
}

export interface RouteChanges {
  missing: route.RouteSpec[]
  surplus: route.RouteSpec[]
}

/**
 * Compares UPLINK_TABLE with the default routes that these VPNs override. The gateway gets a route of its own, because
 * it may be outside the uplink's subnets. The protocol `kernel` keeps systemd-networkd from deleting the routes.
 */
export function compareUplinkTable(host: NetlinkSocket, vpns: readonly Vpn[]): RouteChanges {
  const common = { table: UPLINK_TABLE, protocol: RTPROT_KERNEL }
  const wanted = vpns.flatMap(({ family, uplink }): route.RouteSpec[] => {
    const index = uplink && link.indexOf(host, uplink.device)
    if (!index) return []
    const toAll = { ...common, dst: EVERYTHING[family], index }
    if (uplink.via === null) return [toAll]
    const toGateway = { ...common, dst: `${uplink.via}/${family === 4 ? 32 : 128}`, index }
    return [toGateway, { ...toAll, via: uplink.via }]
  })
  const installed = route.list(host, { table: UPLINK_TABLE }).flatMap(({ family, dst, via, index, protocol }) => {
    if (protocol !== RTPROT_KERNEL || index === null) return []
    return { ...common, dst: dst === "default" ? EVERYTHING[family] : dst, index, ...(via && { via }) }
  })
  return {
    missing: wanted.filter((each) => !installed.some((other) => Bun.deepEquals(each, other))),
    surplus: installed.filter(({ dst }) => !wanted.some((other) => other.dst === dst)),
  }
}
