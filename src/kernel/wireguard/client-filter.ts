/**
 * Builds the table that decides which packets the clients' namespace passes to its WireGuard clients, and which go to
 * its own IP stack. This file does no I/O.
 */
import {
  ctMark,
  ctState,
  fromTime,
  ICMP,
  icmpType,
  iif,
  IS_REPLY,
  l4proto,
  metaMark,
  not,
  oif,
  sport,
} from "../firewall/matches.ts"
import { ACCEPT, DROP, NOTRACK, rule, setConnectionMark, setMark } from "../firewall/rule.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"
import type { ClientNamespaceState } from "../../model/wireguard/client-namespace.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The mark of a packet from the network that is for a client, and not for the namespace's own IP stack. */
export const FOR_CLIENT = 1
/** The mark of a connection that `ovl ping`, `ovl trace` or a zone's query has begun in the clients' namespace. */
const OWN_CONNECTION = 1

export function clientTable({ device, hasZones, clients }: ClientNamespaceState): Table {
  // The replies of DNS servers are tracked, since only their connection tells those for the daemon from a client's.
  const untracked = (["tcp", "udp"] as const).flatMap((name) => [
    ...(hasZones ? [rule([not(iif(device)), sport(name, DNS_PORT)], ACCEPT)] : []),
    rule([l4proto(name)], NOTRACK),
  ])
  const kept = [[icmpType(6, ICMP[6].neighbourSolicit)], [icmpType(6, ICMP[6].neighbourAdvert)]]
  const sorting = [
    ...[[iif(device)], [ctMark(OWN_CONNECTION), IS_REPLY], ...kept].map((matches) => rule(matches, ACCEPT)),
    rule([], setMark(FOR_CLIENT)),
  ]
  const own = [rule([ctState("NEW")], setConnectionMark(OWN_CONNECTION))]
  const input = [rule([iif(device)], DROP), rule([metaMark(FOR_CLIENT)], DROP)]
  // The kernel ends a client at its expiry, because the daemon may be stopped then.
  const expired = clients.flatMap(({ ifname, expires }) =>
    expires ? [iif, oif].map((side) => rule([side(ifname), fromTime(expires)], DROP)) : [],
  )
  const forward = [rule([not(iif(device)), not(oif(device))], DROP), ...expired]
  return {
    family: "inet",
    name: "ovl",
    chains: [
      { name: "untracked", hook: "prerouting", priority: IP_PRIORITY.raw, rules: untracked },
      { name: "sorting", hook: "prerouting", priority: IP_PRIORITY.filter, rules: sorting },
      { name: "own", hook: "output", priority: IP_PRIORITY.filter, rules: own },
      chainAt("input", IP_PRIORITY.filter, input),
      chainAt("forward", IP_PRIORITY.filter, forward),
    ],
  }
}
