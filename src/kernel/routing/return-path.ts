/**
 * Lets a workload with routes answer on its published ports. These connections come in by its way out, and their replies
 * must return there although a route covers the client: routing rules lead them to the main table.
 */
import { bareIp, familyOf, hostPrefix, parseSubnet } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { isWithin } from "../../model/routing/settings.ts"
import type { WorkloadRoutes } from "../../model/routing/workload-routes.ts"
import { type Address, type Link, route } from "../../netlink/index.ts"
import { IP_PRIORITY } from "../../netlink/nft-rules.ts"
import { ctState, daddr, IS_REPLY, l4proto, not, oif, sport, TCP_ANSWER } from "../firewall/matches.ts"
import { ACCEPT, type FirewallRule, jump, REJECT_TCP, REJECT_UDP, rule, setMark } from "../firewall/rule.ts"
import type { Contents } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import type { Table } from "../tables/table.ts"
import { type OwnRule, ROUTES_TABLE } from "./by-difference.ts"

const TO_MAIN = { table: route.MAIN_TABLE, priority: ROUTES_TABLE }
/** The kernel refuses a range that ends with 65535 (fib_rule_port_range_valid in include/net/fib_rules.h). */
const RULE_PORT_MAX = 65_534
const GUARD_CHAIN = "way-out"
const TABLE: Table = {
  family: "inet",
  name: "ovl_routes",
  chains: [
    { name: "prerouting", hook: "prerouting", priority: IP_PRIORITY.filter, rules: [] },
    { name: "output", hook: "output", priority: IP_PRIORITY.filter, rules: [] },
  ],
}

export interface FoundState {
  links: readonly Link[]
  addresses: readonly Address[]
  /** Of all tables. */
  routes: readonly route.Route[]
}

export interface ReturnPath {
  rules: OwnRule[]
  /** Of the table `inet ovl_routes`. */
  contents: Contents
}

/** Null removes the table. Returns a line if it has changed. */
export function applyReturnTable(ns: NamespacePath, contents: Contents | null): string[] {
  return new OwnedTable(ns, TABLE).ensure(contents) ? [`nft: table inet ${TABLE.name}`] : []
}

/** Null if no connection comes in by a way out. */
export function returnPath(found: FoundState, state: WorkloadRoutes): ReturnPath | null {
  if (state.published === null) return null
  if (state.isGuest) return guestReturnPath()
  const main = found.routes.filter(({ table, type }) => table === route.MAIN_TABLE && type === "unicast")
  const waysOut = waysOutOf(found, main, state)
  if (waysOut.length === 0) return null
  const chains = new Map([
    [GUARD_CHAIN, guardRules(state, waysOut, main)],
    ["output", waysOut.map(({ name }) => rule([oif(name)], jump(GUARD_CHAIN)))],
  ])
  return { rules: returnRules(state, waysOut), contents: { chains, elements: new Map() } }
}

/** A guest replies from its one address. Its relay has translated the request, and so knows the connection. */
function guestReturnPath(): ReturnPath {
  const marks = [rule([ctState("DNAT"), IS_REPLY], setMark(ROUTES_TABLE))]
  return {
    rules: ([4, 6] as const).map((family) => ({ ...TO_MAIN, family, mark: ROUTES_TABLE, mask: 0xffff_ffff })),
    contents: { chains: new Map([["prerouting", marks]]), elements: new Map() },
  }
}

interface WayOut {
  name: string
  index: number
  /** Without prefix length, and without link-local ones. */
  addresses: string[]
}

function waysOutOf({ links, addresses }: FoundState, main: readonly route.Route[], state: WorkloadRoutes): WayOut[] {
  const withDefault = links.filter(({ index }) => main.some((each) => each.dst === "default" && each.index === index))
  return withDefault.flatMap(({ name, index }) => {
    const own = addresses.flatMap((each) => (each.index === index ? bareIp(each.address) : []))
    if (own.some((address) => state.addresses.includes(address))) return []
    return { name, index, addresses: own.filter((address) => !address.startsWith("fe80:")) }
  })
}

/** A UDP socket on the wildcard address gets its source address from the route, so its port has to choose the table. */
function returnRules({ published }: WorkloadRoutes, waysOut: readonly WayOut[]): OwnRule[] {
  const addresses = waysOut.flatMap((each) => each.addresses)
  const bySource = addresses.map((address) => ({ ...TO_MAIN, family: familyOf(address), source: hostPrefix(address) }))
  const udp = (published ?? []).filter(({ protocol, first }) => protocol === "udp" && first <= RULE_PORT_MAX)
  const byPort = [...new Set(addresses.map(familyOf))].flatMap((family) =>
    udp.map(({ first, last }) => {
      const udpSourcePorts = [first, Math.min(last, RULE_PORT_MAX)] as const
      return { ...TO_MAIN, family, udpSourcePorts }
    }),
  )
  return [...bySource, ...byPort]
}

/** Routing rules cannot tell a reply from a new connection, such as that of a program which binds to every address. */
function guardRules(state: WorkloadRoutes, waysOut: readonly WayOut[], main: readonly route.Route[]): FirewallRule[] {
  const destinations = state.routes.map(({ dst }) => dst)
  const narrower = main
    .filter(({ dst, index }) => dst !== "default" && waysOut.some((each) => each.index === index))
    .map(({ dst }) => dst)
    .filter((prefix) => destinations.some((dst) => isWithin(parseSubnet(prefix), parseSubnet(dst))))
  return [
    rule([IS_REPLY], ACCEPT),
    rule([ctState("RELATED")], ACCEPT),
    // Conntrack takes the first packet that it sees of an open connection for the client's.
    ...(state.published ?? []).flatMap(({ protocol, first, last }) =>
      protocol === "tcp" ? [rule([sport("tcp", first, last), TCP_ANSWER], ACCEPT)] : [],
    ),
    ...["ff00::/8", "224.0.0.0/4", ...new Set(narrower)].map((prefix) => rule([daddr(prefix)], ACCEPT)),
    ...destinations.flatMap((dst) => [
      rule([daddr(dst), l4proto("tcp")], REJECT_TCP),
      rule([daddr(dst), not(l4proto("tcp"))], REJECT_UDP),
    ]),
  ]
}
