/**
 * Routes between the WireGuard device and the clients' interfaces in the clients' namespace. Each client has a routing
 * table that leads only to its own interface, so a packet for another client crosses the network's bridge and its rules
 * too.
 *
 * A client's address is also local in the namespace, which answers ARP and neighbour discovery for it, and sends from
 * it for `ping` and `trace`. The filter therefore marks what is for the client, and the local table comes last.
 */
import { type Family, familyOf, hostPrefix } from "../../model/addresses/ip.ts"
import { deviceSysctl } from "../../model/kernel/dataplane.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import type { RoutedClient, ClientNamespaceState } from "../../model/wireguard/client-namespace.ts"
import { RT_TABLE_LOCAL } from "../../netlink/constants.ts"
import { addr, type Link, link, NetlinkSocket, route, rule as ipRule } from "../../netlink/index.ts"
import { ensureObjects, type NamespaceObject, sysctlObject, tableObject } from "../namespaces/objects.ts"
import { applyRoutes, applyRules, type OwnRule } from "../routing/by-difference.ts"
import { FOR_CLIENT, clientTable } from "./client-filter.ts"

const PRIORITY = { toClient: 5, fromClient: 10, ownErrors: 15, unknownSource: 20, local: 30 } as const
/** The numbers of the routing tables. A client's table is `firstClient` plus the index of its interface. */
const TABLE = { toClients: 1_000, nowhere: 1_001, firstClient: 2_000 } as const
const METRIC = { usable: 1, unreachable: 2 } as const
const EVERYTHING = { 4: "0.0.0.0/0", 6: "::/0" } as const

/** A WireGuard client whose interface on the network exists, with that link and the client's routing table. */
type LinkedClient = RoutedClient & { link: Link; table: number }

/** Implements `ClientNamespaceDriver.route`. */
export function ensureRouting(state: ClientNamespaceState): string[] {
  using socket = NetlinkSocket.open({ namespace: state.ns })
  const links = new Map(link.list(socket).map((each) => [each.name, each]))
  const clients = state.clients.flatMap((client): LinkedClient[] => {
    const found = links.get(client.ifname)
    return found ? [{ ...client, link: found, table: TABLE.firstClient + found.index }] : []
  })
  const device = links.get(state.device)
  const families = state.errorSources.map(familyOf)
  const written = ensureObjects([
    tableObject(state.ns, clientTable(state)),
    ...(device ? [mtuObject(socket, device, state.mtu)] : []),
    ...sysctls(families, device, clients).map(([key, value]) => sysctlObject(state.ns, key, value)),
    ...(device ? state.errorSources.map((address) => addressObject(socket, device.index, address)) : []),
  ])
  const installed = route.list(socket, { table: "all" }).filter(({ table }) => table >= TABLE.toClients)
  const routes = [
    ...families.map((family) => unreachable(EVERYTHING[family], TABLE.nowhere)),
    ...clients.flatMap((client) => routesFrom(client, state.subnets)),
    ...(device?.up ? clients.flatMap((client) => routesTo(client, device.index, state)) : []),
  ]
  const rules = families.flatMap((family) => wantedRules(family, state.device, clients))
  const routeChanges = applyRoutes(socket, installed, routes, () => written.push(...applyRules(socket, rules)))
  return [...written, ...routeChanges, ...families.flatMap((family) => deleteFirstRule(socket, family))]
}

function sysctls(families: Family[], device: Link | undefined, clients: LinkedClient[]): [string, string][] {
  const names = ["all", "default", ...(device ? [device.name] : []), ...clients.map(({ ifname }) => ifname)]
  return Object.entries({
    ...Object.fromEntries(families.map((family) => [FORWARDING_KEYS[family], "1"])),
    // Packets from clients and from the gateway have sources that are local addresses here, which the kernel would
    // refuse (`fib_validate_source`).
    "net.ipv4.conf.all.accept_local": "1",
    ...Object.fromEntries(names.map((name) => [deviceSysctl(4, name, "rp_filter"), "0"])),
    // All interfaces are on one link, so each must use only its own address in ARP requests and replies.
    "net.ipv4.conf.all.arp_ignore": "1",
    "net.ipv4.conf.all.arp_announce": "2",
    "net.ipv4.icmp_errors_use_inbound_ifaddr": "1",
    ...(device && families.includes(6) && { [deviceSysctl(6, device.name, "disable_ipv6")]: "0" }),
  })
}

function mtuObject(socket: NetlinkSocket, device: Link, mtu: number): NamespaceObject {
  return {
    name: `MTU of ${device.name}`,
    isCorrect: () => device.mtu === mtu,
    write: () => link.set(socket, device.index, { mtu }),
  }
}

function addressObject(socket: NetlinkSocket, index: number, address: string): NamespaceObject {
  return {
    name: `address ${address}`,
    isCorrect: () => addr.list(socket, { index }).some((each) => each.address === address),
    write: () => addr.replace(socket, { index, address: hostPrefix(address), nodad: true }),
  }
}

function unreachable(dst: string, table: number): route.RouteSpec {
  return { dst, type: "unreachable", metric: METRIC.unreachable, table }
}

/**
 * Returns the routes of a client's table. The subnets come first, because the next hops of the other routes are in
 * them.
 */
function routesFrom({ addresses, routes, link, table }: LinkedClient, subnets: readonly string[]): route.RouteSpec[] {
  const families = addresses.map(familyOf)
  const isOwnFamily = ({ dst }: route.RouteSpec) => families.includes(familyOf(dst))
  const onLink = { index: link.index, metric: METRIC.usable, table }
  const usable = [
    ...subnets.map((dst) => ({ dst, ...onLink })),
    ...routes.flatMap(({ dst, hop }) => (hop ? { dst, via: hop.via, ...onLink } : [])),
  ]
  const refused = new Set([...routes.map(({ dst }) => dst), ...Object.values(EVERYTHING)])
  return [...(link.up ? usable : []), ...Array.from(refused, (dst) => unreachable(dst, table))].filter(isOwnFamily)
}

function routesTo({ addresses, mtu }: RoutedClient, index: number, state: ClientNamespaceState): route.RouteSpec[] {
  return addresses.map((address) => ({
    dst: hostPrefix(address),
    index,
    mtu: mtu !== undefined && mtu < state.mtu ? mtu : undefined,
    source: state.errorSources.find((source) => familyOf(source) === familyOf(address)),
    metric: METRIC.usable,
    table: TABLE.toClients,
  }))
}

function wantedRules(family: Family, device: string, clients: readonly LinkedClient[]): OwnRule[] {
  const clientRules = clients.flatMap(({ addresses, ifname, table }) => {
    const address = addresses.find((each) => familyOf(each) === family)
    if (address === undefined) return []
    const own = hostPrefix(address)
    const marked = { mark: FOR_CLIENT, mask: FOR_CLIENT }
    return [
      { priority: PRIORITY.toClient, device: ifname, dst: own, ...marked, table: TABLE.toClients },
      ...[device, "lo"].map((from) => ({ priority: PRIORITY.fromClient, device: from, source: own, table })),
    ]
  })
  return [
    { priority: PRIORITY.local, table: RT_TABLE_LOCAL },
    { priority: PRIORITY.unknownSource, device, table: TABLE.nowhere },
    { priority: PRIORITY.ownErrors, device: "lo", table: TABLE.toClients },
    ...clientRules,
  ].map((rule) => ({ ...rule, family }))
}

/** Deletes the kernel's rule for the local table at priority 0. Call it once the replacement rule exists. */
function deleteFirstRule(socket: NetlinkSocket, family: Family): string[] {
  if (!ipRule.list(socket, family).some(({ priority }) => priority === 0)) return []
  ipRule.del(socket, { family, priority: 0, table: RT_TABLE_LOCAL })
  return ["ip rule del priority 0"]
}
