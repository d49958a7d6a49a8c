/**
 * Routes replies from published ports on hosts with several uplinks. `ip rule ... from ADDR lookup TABLE` selects the
 * uplink by source address, but a workload's reply gets that address only after routing. So iptables marks connections
 * to such an address, and ovl's own routing rules match the mark. The replies of a service's members return to their
 * transit interface in the same way, and replies to clients behind the uplink bypass a VPN that has the default route.
 * Further rules keep the packets of a router namespace off the host's default route.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { type Family, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import type { FirewallState, ReplyTable } from "../../model/kernel/firewall.ts"
import {
  bypassDevice,
  bypassPriority,
  CATCH_ALL_PREFIXES,
  hasRoomAhead,
  priorityAhead,
  UPLINK_TABLE,
  type Vpn,
} from "../../model/routing/vpn.ts"
import { isTransitDevice, TRANSIT_RANGES, transitMark, TRANSITS } from "../../model/services/transit.ts"
import { RT_TABLE_LOCAL, RT_TABLE_MAIN, RTPROT_KERNEL } from "../../netlink/constants.ts"
import { type NetlinkSocket, route, rule } from "../../netlink/index.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { OVL_PROTOCOL, type OwnRule } from "../routing/by-difference.ts"
import {
  addMissingRules,
  compareHostRules,
  hasRuleChanges,
  LOCAL_FIRST,
  type RuleChanges,
} from "../routing/host-routing-rules.ts"
import { compareUplinkTable, type RouteChanges, EVERYTHING } from "../routing/vpns.ts"
import { VXLAN_PORT } from "../../base/limits.ts"

/** The uplink rules precede the main table's rule (32766) and the rules that other programs add just before it. */
const PRIORITY = 30_000
/** The transit rules precede the rules of VPN clients, which send everything to a table with a default route. */
const TRANSIT_PRIORITIES = { request: 102, reply: 103, range: 104 }
/** The bits of the mark that a transit's rules compare. Other programs may set the higher bits on the same packet. */
const TRANSIT_MARK_MASK = 0x3fff

/**
 * The rules for router namespaces and for VXLAN come last before the main table's rule, so that the tables of VPN
 * clients apply first.
 */
const ROUTER_PRIORITIES = { local: 32_763, ownRoutes: 32_764, refusal: 32_765 }
/** Routes with a prefix up to this length count as default routes, because two /1 routes cover all addresses. */
const DEFAULT_PREFIX_MAX = 1

type RoutedState = Pick<
  FirewallState,
  "egress" | "servicePorts" | "routerInputs" | "gatewayBridge" | "vpns" | "localSubnets" | "sideRoutes"
>

export interface ReplyRouteChanges extends RuleChanges {
  routes: RouteChanges
}

/** Returns the rules and routes to add and to delete for `state`. A null `egress` without other fields wants none. */
export function compareReplyRoutes(socket: NetlinkSocket, state: RoutedState): ReplyRouteChanges {
  const wanted = [uplinkRules, vpnRules, transitRules, routerRules, sideRouteRules].flatMap((rulesOf) => rulesOf(state))
  const changes = compareHostRules(socket, [4, 6], wanted, isOwnRule)
  // A dump of all routes is slow, and the table has routes only while a rule leads to it.
  const toTable = [...wanted, ...changes.surplus].filter(({ table }) => table === UPLINK_TABLE)
  if (toTable.length === 0) return { ...changes, routes: { missing: [], surplus: [] } }
  const bypassed = state.vpns?.filter((vpn) => bypassDevice(vpn) && replyDevices(state, vpn.family).length > 0) ?? []
  return { ...changes, routes: compareUplinkTable(socket, bypassed) }
}

export function hasReplyRouteChanges(changes: ReplyRouteChanges): boolean {
  return hasRuleChanges(changes) || changes.routes.missing.length + changes.routes.surplus.length > 0
}

/** Makes all changes but the deletion of surplus rules. An uplink that has gone meanwhile gets no route. */
export function addReplyRoutes(socket: NetlinkSocket, changes: ReplyRouteChanges): void {
  addMissingRules(socket, changes)
  for (const each of changes.routes.missing) nullOnErrno(["ENODEV", "ENETDOWN"], () => route.replace(socket, each))
  for (const each of changes.routes.surplus) nullOnErrno(["ENODEV", "ESRCH"], () => route.del(socket, each))
}

export function vpnOf({ vpns }: RoutedState, family: Family): Vpn | undefined {
  return vpns?.find((each) => each.family === family)
}

/** Returns the devices on which the replies from published ports enter the host. */
export function replyDevices({ egress, servicePorts, gatewayBridge }: RoutedState, family: Family): string[] {
  const transits = servicePorts?.transits.filter(({ families }) => families.includes(family)) ?? []
  return [
    ...((family === 4 ? egress : egress?.ipv6) ? [EGRESS_BRIDGE_NAME] : []),
    ...(gatewayBridge?.includes(family) ? [DOCKER_GATEWAY_BRIDGE] : []),
    ...transits.map(({ device }) => device),
  ]
}

/**
 * Returns the rules that take packets past a VPN: marked replies, and packets to the subnets of workloads, which a VPN's
 * table would otherwise take too, as that of a Tailscale exit node does. The kernel tries rules of one priority in
 * the order of their addition.
 */
function vpnRules(state: RoutedState): OwnRule[] {
  return (state.vpns ?? []).filter(hasRoomAhead).flatMap((vpn) => {
    const { family } = vpn
    const byUplink = { family, table: UPLINK_TABLE, priority: bypassPriority(vpn) }
    const specific = { ...byUplink, table: RT_TABLE_MAIN, suppressPrefix: CATCH_ALL_PREFIXES[family] }
    const subnets = (vpn.rules && state.localSubnets?.filter((each) => familyOf(each) === family)) ?? []
    const replies = (bypassDevice(vpn) ? replyDevices(state, family) : []).flatMap((device) =>
      [specific, byUplink].map((each) => ({ ...each, device, mark: VPN_BYPASS_MARK, mask: REPLY_MARK_MASK })),
    )
    return [...subnets.map((dst) => ({ ...specific, dst })), ...replies]
  })
}

function uplinkRules(state: RoutedState): OwnRule[] {
  const { egress, servicePorts } = state
  const marks = new Map(replyMarks(egress?.replies ?? []).map(({ mark, table }) => [mark, table]))
  const devices = [EGRESS_BRIDGE_NAME, ...(servicePorts?.transits ?? []).map(({ device }) => device)]
  const vpn = vpnOf(state, 4)
  const priority = vpn && !vpn.killSwitch && hasRoomAhead(vpn) ? Math.min(PRIORITY, bypassPriority(vpn)) : PRIORITY
  const common = { family: 4, mask: REPLY_MARK_MASK, priority } as const
  return devices.flatMap((device) => [...marks].map(([mark, table]) => ({ ...common, device, mark, table })))
}

/**
 * Returns the routing rules of the transit interfaces, which carry connections to services' published ports between
 * nodes. Requests carry the transit's packet mark as replies do, so that the reverse path filter finds the route of
 * their replies.
 */
function transitRules(state: RoutedState): OwnRule[] {
  const { request, reply, range } = TRANSIT_PRIORITIES
  return FAMILIES.flatMap((family) => {
    const transits = state.servicePorts?.transits.filter(({ families }) => families.includes(family)) ?? []
    const vpn = vpnOf(state, family)
    const marked = transits.flatMap((transit) => {
      const match = { family, mark: transitMark(transit), mask: TRANSIT_MARK_MASK }
      return [
        { ...match, ...LOCAL_FIRST, priority: priorityAhead(vpn, LOCAL_FIRST.priority, 3) },
        { ...match, device: transit.device, table: RT_TABLE_MAIN, priority: priorityAhead(vpn, request, 2) },
        { ...match, table: transit.table, priority: priorityAhead(vpn, reply, 1) },
      ]
    })
    const toRange = { family, dst: TRANSIT_RANGES[family] }
    const unmarked = [
      { ...toRange, ...LOCAL_FIRST },
      { ...toRange, table: RT_TABLE_MAIN, priority: range },
    ]
    return transits.length > 0 ? [...marked, ...unmarked] : []
  })
}

function routerRules({ routerInputs = [] }: RoutedState): OwnRule[] {
  const { local, ownRoutes, refusal } = ROUTER_PRIORITIES
  // This device and mask identify a rule as ovl's own.
  const fromBridge = { device: EGRESS_BRIDGE_NAME, mark: 0, mask: REPLY_MARK_MASK }
  return routerInputs
    .filter(({ avoidsDefault }) => avoidsDefault)
    .flatMap(({ from, to }) => {
      const match = { ...fromBridge, family: familyOf(to), source: hostPrefix(from), dst: to }
      return [
        { ...match, table: RT_TABLE_LOCAL, priority: local },
        { ...match, table: RT_TABLE_MAIN, priority: ownRoutes, suppressPrefix: DEFAULT_PREFIX_MAX },
        { ...match, table: rule.UNREACHABLE, priority: refusal },
      ]
    })
}

/** Returns the rules that refuse VXLAN to these prefixes unless a specific route takes it. */
function sideRouteRules({ sideRoutes }: RoutedState): OwnRule[] {
  if (!sideRoutes) return []
  const family = familyOf(sideRoutes.source)
  const match = {
    family,
    source: hostPrefix(sideRoutes.source),
    udpDestinationPorts: [VXLAN_PORT, VXLAN_PORT],
  } as const
  const { ownRoutes, refusal } = ROUTER_PRIORITIES
  const specific = { ...match, table: RT_TABLE_MAIN, priority: ownRoutes, suppressPrefix: 0 }
  const refusals = sideRoutes.prefixes.map((dst) => ({
    ...match,
    // The kernel lists a rule for all destinations without one.
    ...(dst !== EVERYTHING[family] && { dst }),
    table: rule.UNREACHABLE,
    priority: refusal,
  }))
  return [specific, ...refusals]
}

function isOwnRule(found: rule.Rule): boolean {
  const { device, dst, mark, mask, priority } = found
  if (isRuleOfVersion04(found)) return true
  if (found.udpDestinationPorts?.[0] === VXLAN_PORT) return found.protocol === RTPROT_KERNEL
  if (mask === REPLY_MARK_MASK)
    return device === EGRESS_BRIDGE_NAME || device === DOCKER_GATEWAY_BRIDGE || isTransitDevice(device)
  if (dst && found.suppressPrefix === CATCH_ALL_PREFIXES[familyOf(dst)]) return found.protocol === RTPROT_KERNEL
  if (mask === TRANSIT_MARK_MASK) return TRANSITS.some((transit) => transitMark(transit) === mark)
  const isToRange = dst === TRANSIT_RANGES[4] || dst === TRANSIT_RANGES[6]
  return isToRange && (priority === LOCAL_FIRST.priority || priority === TRANSIT_PRIORITIES.range)
}

/** Up to version 0.4, a transit's mark was the number of its table, and the rules of routers had ovl's protocol. */
function isRuleOfVersion04({ source, dst, mark, mask, protocol }: rule.Rule): boolean {
  if (mask === TRANSIT_MARK_MASK) return TRANSITS.some(({ table }) => table === mark)
  return protocol === OVL_PROTOCOL && source !== null && dst !== undefined
}

/**
 * The mark bits for uplinks. Calico and Cilium use them too, but on their own packets, and ovl's rules for these bits
 * apply only to packets from ovl's interfaces.
 */
export const REPLY_MARK_MASK = 0xf0000000
const REPLY_MARK_UNIT = 0x10000000
/** The maximum number of uplink routing tables, which is the number of marks that fit `REPLY_MARK_MASK`. */
const REPLY_TABLES_MAX = 15
/** The mark of connections that have come by the uplink beside a VPN. Only a fifteenth table has the same mark. */
export const VPN_BYPASS_MARK = REPLY_TABLES_MAX * REPLY_MARK_UNIT
/**
 * The mark of connections that have come by a VPN. The mark selects no route, and keeps a packet that arrives by the uplink
 * from taking such a connection out of the VPN. A fourteenth table has the same mark, so a host with that many tables must not set it.
 */
export const IN_VPN_MARK = VPN_BYPASS_MARK - REPLY_MARK_UNIT

/** Assigns a mark to each address. Addresses with the same routing table get the same mark. */
export function replyMarks(replies: readonly ReplyTable[]): { address: string; table: number; mark: number }[] {
  const tables = [...new Set(replies.map(({ table }) => table))].sort((a, b) => a - b).slice(0, REPLY_TABLES_MAX)
  return replies.flatMap(({ address, table }) => {
    const index = tables.indexOf(table)
    return index < 0 ? [] : [{ address, table, mark: (index + 1) * REPLY_MARK_UNIT }]
  })
}
