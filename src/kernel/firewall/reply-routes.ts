/**
 * Routes replies from published ports on hosts with several uplinks. `ip rule ... from ADDR lookup TABLE` selects the
 * uplink by source address, but a workload's reply gets that address only after routing. So iptables marks connections
 * to such an address, and ovl's own routing rules match the mark. The replies of a service's members return to
 * their transit in the same way. Further rules keep the packets of a route's relay off the host's default route.
 */
import { type Family, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { FirewallState, ReplyTable } from "../../model/kernel/firewall.ts"
import { isTransitDevice, TRANSIT_RANGES, TRANSITS } from "../../model/services/transit.ts"
import { RT_TABLE_MAIN } from "../../netlink/constants.ts"
import { type NetlinkSocket, rule } from "../../netlink/index.ts"
import { OVL_PROTOCOL } from "../routing/by-difference.ts"

/** Precedes the main table's rule (32766) and the rules that other programs add just before it. */
const PRIORITY = 30_000
/** Ahead of the rules of VPN clients, which send everything to a table with a default route. */
const TRANSIT_PRIORITIES = { request: 102, reply: 103, range: 104 }
/** The bits of the mark that a transit's rules compare. */
const TRANSIT_MARK_MASK = 0x3fff

/** Last before the main table's rule, so that the tables of VPN clients are asked first. */
const RELAY_PRIORITIES = { ownRoutes: 32_764, refusal: 32_765 }
/** Two routes with this prefix length are a default route too. */
const DEFAULT_PREFIX_MAX = 1

type RoutedState = Pick<FirewallState, "egress" | "ingress" | "relayInputs">

export function replyRoutesMatch(socket: NetlinkSocket, state: RoutedState): boolean {
  const { missing, surplus } = compare(socket, state)
  return missing.length + surplus.length === 0
}

/** Returns false if the rules were as wanted. A null `egress` removes them. */
export function applyReplyRoutes(socket: NetlinkSocket, state: RoutedState): boolean {
  const { missing, surplus } = compare(socket, state)
  for (const each of surplus.toReversed()) rule.del(socket, each)
  for (const each of missing) rule.add(socket, each)
  return missing.length + surplus.length > 0
}

function compare(socket: NetlinkSocket, state: RoutedState) {
  const wanted = [...uplinkRules(state), ...transitRules(state), ...relayRules(state)]
  const installed = [...ownRules(socket, 4), ...ownRules(socket, 6)]
  const isIn = (all: rule.RuleSpec[], one: rule.RuleSpec) => all.some((each) => Bun.deepEquals(each, one))
  return {
    missing: wanted.filter((each) => !isIn(installed, each)),
    surplus: installed.filter((each) => !isIn(wanted, each)),
  }
}

function uplinkRules({ egress, ingress }: RoutedState): rule.RuleSpec[] {
  const marks = new Map(replyMarks(egress?.replies ?? []).map(({ mark, table }) => [mark, table]))
  const devices = [EGRESS_BRIDGE_NAME, ...(ingress?.transits ?? []).map(({ device }) => device)]
  const common = { family: 4, mask: REPLY_MARK_MASK, priority: PRIORITY } as const
  return devices.flatMap((device) => [...marks].map(([mark, table]) => ({ ...common, device, mark, table })))
}

/** Requests have the mark too, so that the reverse path filter finds the route of their replies. */
function transitRules({ ingress }: RoutedState): rule.RuleSpec[] {
  const { request, reply, range } = TRANSIT_PRIORITIES
  return ([4, 6] as const).flatMap((family) => {
    const transits = ingress?.transits.filter(({ families }) => families.includes(family)) ?? []
    const marked = transits.flatMap(({ device, table }) => [
      { family, mark: table, mask: TRANSIT_MARK_MASK, device, table: RT_TABLE_MAIN, priority: request },
      { family, mark: table, mask: TRANSIT_MARK_MASK, table, priority: reply },
    ])
    const toRange = { family, dst: TRANSIT_RANGES[family], table: RT_TABLE_MAIN, priority: range }
    return transits.length > 0 ? [...marked, toRange] : []
  })
}

function relayRules({ relayInputs = [] }: RoutedState): rule.RuleSpec[] {
  return relayInputs
    .filter(({ avoidsDefault }) => avoidsDefault)
    .flatMap(({ from, to }) => [RT_TABLE_MAIN, rule.UNREACHABLE].map((table) => relayRule(hostPrefix(from), to, table)))
}

function relayRule(source: string, dst: string, table: number): rule.RuleSpec {
  const match = { family: familyOf(dst), source, dst, protocol: OVL_PROTOCOL, table }
  if (table === rule.UNREACHABLE) return { ...match, priority: RELAY_PRIORITIES.refusal }
  return { ...match, priority: RELAY_PRIORITIES.ownRoutes, suppressPrefix: DEFAULT_PREFIX_MAX }
}

function ownRules(socket: NetlinkSocket, family: Family): rule.RuleSpec[] {
  return rule.list(socket, family).flatMap((found): rule.RuleSpec[] => {
    const { device, source, dst, mark, mask, table, priority, protocol } = found
    if (protocol === OVL_PROTOCOL && source && dst) return [relayRule(source, dst, table)]
    if (dst === TRANSIT_RANGES[family] && priority === TRANSIT_PRIORITIES.range)
      return [{ family, dst, table, priority }]
    const isOfUplink = mask === REPLY_MARK_MASK && (device === EGRESS_BRIDGE_NAME || isTransitDevice(device))
    const isOfTransit = mask === TRANSIT_MARK_MASK && TRANSITS.some((transit) => transit.table === mark)
    return isOfUplink || isOfTransit ? [{ family, device: device ?? undefined, mark, mask, table, priority }] : []
  })
}

/** Bits that no common program uses: kube-proxy has 14 and 15, Tailscale 16 to 23. */
export const REPLY_MARK_MASK = 0xf0000000
const REPLY_MARK_UNIT = 0x10000000
/** Limited by the number of available marks. */
const REPLY_TABLES_MAX = 15

/** The mark of each address. Addresses with the same table have the same. */
export function replyMarks(replies: readonly ReplyTable[]): { address: string; table: number; mark: number }[] {
  const tables = [...new Set(replies.map(({ table }) => table))].sort((a, b) => a - b).slice(0, REPLY_TABLES_MAX)
  return replies.flatMap(({ address, table }) => {
    const index = tables.indexOf(table)
    return index < 0 ? [] : [{ address, table, mark: (index + 1) * REPLY_MARK_UNIT }]
  })
}
