/** The nf_tables tables `ovl_dns`, which redirect the DNS queries of a container. Pure. */
import { GATE_TABLES } from "../../../kernel/container-ports/gate.ts"
import { DNS_TABLE, leaseTable, WHILE_LEASED } from "../../../kernel/firewall/listener-lease.ts"
import { ADDRESS_FIELDS, daddr, dport, iif, metaMark, not, payload, saddr } from "../../../kernel/firewall/matches.ts"
import type { Chain, Table } from "../../../kernel/tables/table.ts"
import {
  ACCEPT,
  type Action,
  dnat,
  DROP,
  MASQUERADE,
  type Match,
  type FirewallRule,
  rule,
} from "../../../kernel/firewall/rule.ts"
import { type Family, familyOf } from "../../../model/addresses/ip.ts"
import { DNS_PORT, ZONE_QUERY_MARK } from "../../../model/dns/queries.ts"
import { IP_PRIORITY } from "../../../netlink/nft-changes.ts"

export const DOCKER_RESOLVER = "127.0.0.11"
export const LISTENER_ADDRESSES = { 4: "127.0.0.12", 6: "::1" }
/**
 * The listener's port in the container. It is not 53, which a container may bind on all addresses, and it lies above
 * the ephemeral ports. It is fixed, so that tracked connections stay valid over a restart of the daemon.
 */
export const LISTENER_PORT = 61_053
/** Queries to this port of a name server reach its port 53 without being redirected. */
const FORWARD_PORT = 61_054
/** The redirect's priority, which puts it before Docker's own translation at NF_IP_PRI_NAT_DST (-100). */
const LISTENER_PRIORITY = -110

const PROTOCOLS = ["udp", "tcp"] as const
const TO_LOOPBACK = payload("network", ADDRESS_FIELDS.daddr[4].offset, [127])
/** Exempts queries to ::1. IPv6 has no route_localnet, so they would time out instead of being refused at once. */
const NOT_TO_IPV6_LOOPBACK = not(daddr("::1"))
/** Exempts the queries that the daemon sends to the server of a zone, which would otherwise return to the daemon. */
const PASS_ZONE_QUERIES = rule([metaMark(ZONE_QUERY_MARK)], ACCEPT)

/** All tables, without chains. Writing them removes the tables. A closed container's gate ends with its guard. */
export const NO_TABLES: readonly Table[] = [
  absent(4),
  absent(6),
  resolverGuard(false),
  ...GATE_TABLES.map((table) => ({ ...table, chains: [] })),
]

function absent(family: Family): Table {
  return { family: family === 4 ? "ip" : "ip6", name: DNS_TABLE, chains: [] }
}

function byFamily(addresses: readonly string[], tableOf: (family: Family, own: string[]) => Table): Table[] {
  return ([4, 6] as const).map((family) => {
    const own = addresses.filter((address) => familyOf(address) === family)
    return own.length > 0 ? tableOf(family, own) : absent(family)
  })
}

/**
 * Returns the tables that send all DNS queries to the gateway of their address family, except queries to the addresses
 * in `services`. Queries to 127.0.0.1, the name server of a container without resolv.conf, need route_localnet.
 */
export function gatewayTables(gateways: readonly string[], services: readonly string[] = []): Table[] {
  return byFamily(gateways, (family, [gateway]) => ({
    ...absent(family),
    chains:
      family === 4
        ? [loopbackGuard(), ...natChains(gateway!, services)]
        : natChains(gateway!, services, [NOT_TO_IPV6_LOOPBACK]),
  }))
}

/**
 * Returns a chain that drops outside packets to 127.0.0.0/8. Under route_localnet, other endpoints could otherwise
 * reach what listens on the container's loopback addresses.
 */
function loopbackGuard(): Chain {
  const rules = [rule([not(iif("lo")), TO_LOOPBACK], DROP, "iifname != lo ip daddr 127.0.0.0/8 drop")]
  return { name: "loopback", hook: "prerouting", priority: IP_PRIORITY.raw, rules }
}

function natChains(gateway: string, services: readonly string[], only: Match[] = []): Chain[] {
  const queries = (action: Action) =>
    PROTOCOLS.map((name) => rule([dport(name, DNS_PORT), ...only], action, `${name} dport 53 ${action.text}`))
  const exempt = services.filter((address) => familyOf(address) === familyOf(gateway))
  const destinations = [
    PASS_ZONE_QUERIES,
    ...exempt.map((address) => rule([daddr(address)], ACCEPT)),
    ...queries(dnat(gateway)),
  ]
  return [
    { name: "destination", type: "nat", hook: "output", priority: IP_PRIORITY.dnat, rules: destinations },
    { name: "source", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: queries(MASQUERADE) },
  ]
}

/**
 * Returns the tables that send the queries for these name servers to ovl's listener in the container. They redirect
 * only while the daemon keeps renewing their lease.
 */
export function listenerTables(servers: readonly string[]): Table[] {
  return byFamily(servers, (family, own) => {
    const rules = own.flatMap((server) => PROTOCOLS.flatMap((protocol) => serverRules(server, protocol)))
    // A zone's server is never on loopback.
    if (!own.every(isLoopback)) rules.unshift(PASS_ZONE_QUERIES)
    const chain: Chain = { name: "destination", type: "nat", hook: "output", priority: LISTENER_PRIORITY, rules }
    return leaseTable(family, { port: LISTENER_PORT }, [chain])
  })
}

/**
 * Returns the table that keeps a container from Docker's resolver, on any port and also without the daemon. It filters
 * at the input, which packets of raw sockets pass too.
 */
export function resolverGuard(isGuarded: boolean): Table {
  const rules = [rule([daddr(DOCKER_RESOLVER)], DROP)]
  const chain: Chain = { name: "guard", hook: "input", priority: IP_PRIORITY.raw, rules }
  return { family: "ip", name: "ovl_resolver", chains: isGuarded ? [chain] : [] }
}

function serverRules(server: string, protocol: "udp" | "tcp"): FirewallRule[] {
  const listener = LISTENER_ADDRESSES[familyOf(server)]
  const redirect = (...only: Match[]) =>
    rule(
      [...only, daddr(server), dport(protocol, DNS_PORT), WHILE_LEASED],
      dnat(listener, LISTENER_PORT),
      `${protocol} to ${server}: redirect while leased`,
    )
  if (isLoopback(server)) return [redirect(not(saddr(listener)))]
  const forwarded = [daddr(server), dport(protocol, FORWARD_PORT)]
  return [redirect(), rule(forwarded, dnat(server, DNS_PORT), `${protocol} to ${server}: relayed by ovl`)]
}

/**
 * Returns where the listener forwards a query for the server `hostname`, so that `listenerTables` does not redirect it
 * again. Docker's resolver needs port 53 for its own translation, so its queries are exempted by a loopback source
 * address. That address reaches no other server, so the others are exempted by a special port.
 */
export function forwardTarget(netns: string, hostname: string) {
  return isLoopback(hostname)
    ? { hostname, port: DNS_PORT, from: { netns, address: LISTENER_ADDRESSES[4] } }
    : { hostname, port: FORWARD_PORT, from: { netns } }
}

export function isLoopback(address: string): boolean {
  return address.startsWith("127.")
}
