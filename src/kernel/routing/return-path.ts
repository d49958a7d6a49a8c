/**
 * Lets a workload with routes answer on its published ports. These connections come in by the workload's interface with
 * the default route, and their replies must leave there even if a network's route covers the client. Routing rules
 * therefore send the replies to the main table.
 */
import { bareIp, familyOf, hostPrefix, parseSubnet, subnetContainsSubnet } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { WorkloadRoutes } from "../../model/routing/workload-routes.ts"
import { type Address, type Link, route } from "../../netlink/index.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { ctState, daddr, IS_REPLY, l4proto, not, oif, sport, TCP_ANSWER } from "../firewall/matches.ts"
import { ACCEPT, type FirewallRule, jump, REJECT_TCP, REJECT_UDP, rule, setMark } from "../firewall/rule.ts"
import type { Contents } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { type OwnRule, ROUTES_TABLE } from "./by-difference.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const TO_MAIN = { table: route.MAIN_TABLE, priority: ROUTES_TABLE }
/**
 * The highest port of a routing rule. The kernel refuses a range that ends with 65535 (fib_rule_port_range_valid in
 * include/net/fib_rules.h).
 */
const RULE_PORT_MAX = 65_534
const GUARD_CHAIN = "way-out"
const TABLE: Table = {
  family: "inet",
  name: "ovl_routes",
  chains: [chainAt("prerouting", IP_PRIORITY.filter, []), chainAt("output", IP_PRIORITY.filter, [])],
}

export interface FoundState {
  links: readonly Link[]
  addresses: readonly Address[]
  /** The routes of all routing tables. */
  routes: readonly route.KernelRoute[]
}

export interface ReturnPath {
  rules: OwnRule[]
  /** The contents of the table `inet ovl_routes`. */
  contents: Contents
}

/** Writes the table `inet ovl_routes`, or removes it if `contents` is null. Returns a line if the table has changed. */
export function applyReturnTable(ns: NamespacePath, contents: Contents | null): string[] {
  return new OwnedTable(ns, TABLE).ensure(contents) ? [`nft: table inet ${TABLE.name}`] : []
}

/**
 * Returns the routing rules and nf_tables chains for replies, or null if no connection can come in by an interface with
 * a default route.
 */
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

/**
 * Returns the return path of a virtual machine, which replies from its only address. Its tap namespace has translated
 * the request, so the replies are recognised by their tracked connection.
 */
function guestReturnPath(): ReturnPath {
  const marks = [rule([ctState("DNAT"), IS_REPLY], setMark(ROUTES_TABLE))]
  return {
    rules: FAMILIES.map((family) => ({ ...TO_MAIN, family, mark: ROUTES_TABLE, mask: 0xffff_ffff })),
    contents: { chains: new Map([["prerouting", marks]]), elements: new Map() },
  }
}

interface WayOut {
  name: string
  index: number
  /** The interface's addresses, without prefix lengths and without link-local addresses. */
  addresses: string[]
}

function waysOutOf(
  { links, addresses }: FoundState,
  main: readonly route.KernelRoute[],
  state: WorkloadRoutes,
): WayOut[] {
  const withDefault = links.filter(({ index }) => main.some((each) => each.dst === "default" && each.index === index))
  return withDefault.flatMap(({ name, index }) => {
    const own = addresses.flatMap((each) => (each.index === index ? bareIp(each.address) : []))
    if (own.some((address) => state.addresses.includes(address))) return []
    return { name, index, addresses: own.filter((address) => !address.startsWith("fe80:")) }
  })
}

/**
 * Returns routing rules that send replies to the main table, by source address and by UDP source port. A UDP socket on
 * the wildcard address gets its source address from the route, so only its port can choose the table.
 */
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

/**
 * Rejects new connections to the routes' destinations that would leave by the default route's interface. Routing rules
 * cannot tell a reply from a new connection, such as that of a program which binds to every address.
 */
function guardRules(
  state: WorkloadRoutes,
  waysOut: readonly WayOut[],
  main: readonly route.KernelRoute[],
): FirewallRule[] {
  const destinations = state.routes.map(({ dst }) => dst)
  const narrower = main
    .filter(({ dst, index }) => dst !== "default" && waysOut.some((each) => each.index === index))
    .map(({ dst }) => dst)
    .filter((prefix) => destinations.some((dst) => subnetContainsSubnet(parseSubnet(dst), parseSubnet(prefix))))
  return [
    rule([IS_REPLY], ACCEPT),
    rule([ctState("RELATED")], ACCEPT),
    // Segments from published ports pass too, because conntrack takes the first packet that it sees of an open
    // connection for the client's.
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
