/** Settings of a container's network namespace besides interfaces. They need no cleanup. */
import { ADDRESS_FIELDS, daddr, dport, iif, not, payload } from "../../kernel/firewall/matches.ts"
import { type Chain, replaceTable } from "../../kernel/firewall/nft-table.ts"
import { type Action, dnat, DROP, MASQUERADE, type Match, rule } from "../../kernel/firewall/rule.ts"
import { writeSysctl } from "../../kernel/sysctl.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { IP_PRIORITY } from "../../netlink/nft-rules.ts"

const TABLE = "ovl_dns"
const TO_LOOPBACK = payload("network", ADDRESS_FIELDS.daddr[4].offset, [127])
/** IPv6 has no route_localnet: a redirected query to ::1 would time out instead of being refused at once. */
const NOT_TO_IPV6_LOOPBACK = not(daddr("::1"))

/** Nomad leaves this to the network's plugins. */
export function setLoopbackUp(netns: string): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  link.set(socket, "lo", { up: true })
}

/**
 * Sends all DNS queries of its address family to `gateway`, for runtimes that do not write it into resolv.conf. Queries
 * to 127.0.0.1, the name server of a container without that file, are among them. Throws `LinuxError` without nft_nat.
 */
export function redirectDnsQueries(netns: string, gateway: string): void {
  if (familyOf(gateway) === 6)
    return replaceTable(netns, { family: "ip6", name: TABLE, chains: natChains(gateway, [NOT_TO_IPV6_LOOPBACK]) })
  replaceTable(netns, { family: "ip", name: TABLE, chains: [loopbackGuard(), ...natChains(gateway)] })
  // An interface's own setting would be lost when a repair creates it again.
  writeSysctl(netns, "net.ipv4.conf.all.route_localnet", "1", null)
}

/** With route_localnet, other endpoints could otherwise reach what listens on the container's loopback addresses. */
function loopbackGuard(): Chain {
  const rules = [rule([not(iif("lo")), TO_LOOPBACK], DROP, "iifname != lo ip daddr 127.0.0.0/8 drop")]
  return { name: "loopback", hook: "prerouting", priority: IP_PRIORITY.raw, rules }
}

function natChains(gateway: string, only: Match[] = []): Chain[] {
  const queries = (action: Action) =>
    (["udp", "tcp"] as const).map((name) => rule([dport(name, 53), ...only], action, `${name} dport 53 ${action.text}`))
  return [
    { name: "destination", type: "nat", hook: "output", priority: IP_PRIORITY.dnat, rules: queries(dnat(gateway)) },
    { name: "source", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: queries(MASQUERADE) },
  ]
}
