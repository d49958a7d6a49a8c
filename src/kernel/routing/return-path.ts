/**
 * Lets a workload with routes answer on its published ports. These connections come in by its way out, and their replies
 * must return there although a route covers the client. They use a copy of the main table without ovl's routes.
 *
 * Routing rules cannot tell a reply from a new connection, such as that of a program which binds to every address. The
 * table `inet ovl_routes` refuses those.
 */
import { nullOnErrno } from "../../linux/errno.ts"
import { bareIp, type Family, familyOf, parseSubnet, subnetsOverlap } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { WorkloadRoutes } from "../../model/routing/workload-routes.ts"
import { type addr, type Link, type NetlinkSocket, route, rule as ipRule } from "../../netlink/index.ts"
import { IP_PRIORITY } from "../../netlink/nft-rules.ts"
import { ctState, daddr, IS_REPLY, l4proto, not, oif, sport, TCP_ANSWER } from "../firewall/matches.ts"
import { ACCEPT, type FirewallRule, jump, REJECT_TCP, REJECT_UDP, rule } from "../firewall/rule.ts"
import type { Contents } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import type { Table } from "../tables/table.ts"
import { applyRoutes, OVL_PROTOCOL, specOf } from "./route-table.ts"

/** The number of the routing table, and the priority of its rules. */
const RETURN_TABLE = 4790
/** The kernel refuses a range that ends with 65535 (fib_rule_port_range_valid in include/net/fib_rules.h). */
const RULE_PORT_MAX = 65_534
const GUARD_CHAIN = "way-out"
const GUARD_TABLE: Table = {
  family: "inet",
  name: "ovl_routes",
  chains: [{ name: "output", hook: "output", priority: IP_PRIORITY.filter, rules: [] }],
}

export interface FoundState {
  links: readonly Link[]
  addresses: readonly addr.Address[]
  /** Of all tables. */
  routes: readonly route.Route[]
}

/** Null removes it. Returns a line for each change. */
export function applyReturnPath(
  ns: NamespacePath,
  socket: NetlinkSocket,
  found: FoundState,
  state: WorkloadRoutes | null,
): string[] {
  const others = found.routes.filter(
    ({ table, protocol, type, index }) =>
      table === route.MAIN_TABLE && protocol !== OVL_PROTOCOL && type === "unicast" && index !== null,
  )
  const waysOut = state?.published ? waysOutOf(found, others, state) : []
  const installed = found.routes.filter(({ table }) => table === RETURN_TABLE)
  const rules = ownRules(socket)
  const guard = (contents: Contents | null) =>
    new OwnedTable(ns, GUARD_TABLE).ensure(contents) ? [`nft: table inet ${GUARD_TABLE.name}`] : []
  if (!state?.published || waysOut.length === 0)
    return [...applyRules(socket, rules, []), ...applyRoutes(socket, installed, []), ...guard(null)]
  // A gateway needs the route to its link first.
  const copies = others
    .filter(({ dst }) => dst !== "fe80::/64")
    .sort((a, b) => Number(a.via !== null) - Number(b.via !== null))
    .map((each) => specOf({ ...each, table: RETURN_TABLE }))
  return [
    ...guard(guardContents(state, waysOut, others)),
    ...applyRoutes(socket, installed, copies),
    ...applyRules(socket, rules, returnRules(state, waysOut)),
  ]
}

interface WayOut {
  name: string
  index: number
  /** Without prefix length, and without link-local ones. */
  addresses: string[]
}

function waysOutOf({ links, addresses }: FoundState, routes: readonly route.Route[], state: WorkloadRoutes): WayOut[] {
  const withDefault = links.filter(({ index }) => routes.some((each) => each.dst === "default" && each.index === index))
  return withDefault.flatMap(({ name, index }) => {
    const own = addresses.flatMap((each) => (each.index === index ? bareIp(each.address) : []))
    if (own.some((address) => state.addresses.includes(address))) return []
    return { name, index, addresses: own.filter((address) => !address.startsWith("fe80:")) }
  })
}

/** A UDP socket on the wildcard address gets its source address from the route, so its port has to choose the table. */
function returnRules({ published }: WorkloadRoutes, waysOut: readonly WayOut[]): ipRule.RuleSpec[] {
  const common = { table: RETURN_TABLE, priority: RETURN_TABLE }
  const addresses = waysOut.flatMap((each) => each.addresses)
  const bySource = addresses.map((address) => {
    const family = familyOf(address)
    return { ...common, family, source: `${address}/${family === 4 ? 32 : 128}` }
  })
  const udp = (published ?? []).filter(({ protocol, first }) => protocol === "udp" && first <= RULE_PORT_MAX)
  const byPort = [...new Set(addresses.map(familyOf))].flatMap((family) =>
    udp.map(({ first, last }) => {
      const udpSourcePorts = [first, Math.min(last, RULE_PORT_MAX)] as const
      return { ...common, family, udpSourcePorts }
    }),
  )
  return [...bySource, ...byPort]
}

function ownRules(socket: NetlinkSocket): ipRule.RuleSpec[] {
  const ofFamily = (family: Family) =>
    ipRule
      .list(socket, family)
      .filter(({ table, priority }) => table === RETURN_TABLE && priority === RETURN_TABLE)
      .map(({ table, priority, source, udpSourcePorts }) => ({
        ...{ table, priority, family },
        ...(source && { source }),
        ...(udpSourcePorts && { udpSourcePorts }),
      }))
  return [...ofFamily(4), ...ofFamily(6)]
}

function applyRules(socket: NetlinkSocket, installed: ipRule.RuleSpec[], wanted: ipRule.RuleSpec[]): string[] {
  const onlyIn = (all: ipRule.RuleSpec[], others: ipRule.RuleSpec[]) =>
    all.filter((one) => !others.some((other) => Bun.deepEquals(one, other)))
  const [missing, surplus] = [onlyIn(wanted, installed), onlyIn(installed, wanted)]
  for (const each of missing) nullOnErrno(["EEXIST"], () => ipRule.add(socket, each))
  for (const each of surplus) nullOnErrno(["ENOENT"], () => ipRule.del(socket, each))
  return missing.length + surplus.length > 0 ? [`ip rule: lookup ${RETURN_TABLE}`] : []
}

function guardContents(state: WorkloadRoutes, waysOut: readonly WayOut[], others: readonly route.Route[]): Contents {
  const destinations = state.routes.map(({ dst }) => dst)
  const covers = (dst: string) => (prefix: string) =>
    parseSubnet(prefix).prefix >= parseSubnet(dst).prefix && subnetsOverlap(parseSubnet(prefix), parseSubnet(dst))
  const narrower = others
    .filter(({ dst, index }) => dst !== "default" && waysOut.some((each) => each.index === index))
    .map(({ dst }) => dst)
  const rules: FirewallRule[] = [
    rule([IS_REPLY], ACCEPT),
    rule([ctState("RELATED")], ACCEPT),
    // Conntrack takes the first packet that it sees of an open connection for the client's.
    ...(state.published ?? []).flatMap(({ protocol, first, last }) =>
      protocol === "tcp" ? [rule([sport("tcp", first, last), TCP_ANSWER], ACCEPT)] : [],
    ),
    ...["ff00::/8", "224.0.0.0/4"].map((groups) => rule([daddr(groups)], ACCEPT)),
    ...[...new Set(narrower)]
      .filter((prefix) => destinations.some((dst) => covers(dst)(prefix)))
      .map((prefix) => rule([daddr(prefix)], ACCEPT)),
    ...destinations.flatMap((dst) => [
      rule([daddr(dst), l4proto("tcp")], REJECT_TCP),
      rule([daddr(dst), not(l4proto("tcp"))], REJECT_UDP),
    ]),
  ]
  const jumps = waysOut.map(({ name }) => rule([oif(name)], jump(GUARD_CHAIN)))
  return {
    chains: new Map([
      [GUARD_CHAIN, rules],
      ["output", jumps],
    ]),
    elements: new Map(),
  }
}
