/** Settings of a container's network namespace besides interfaces. They need no cleanup. */
import { writeSysctl } from "../../kernel/sysctl.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { FAMILY_IPV4, FAMILY_IPV6, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import {
  deviceNameBytes,
  IP_PRIORITY,
  metaIs,
  type NftChain,
  type NftMatch,
  type NftRule,
  replaceTable,
} from "../../netlink/nft-rules.ts"
import { PROTOCOL } from "../../packets/dhcp/frames.ts"

const TABLE = "ovl_dns"
const TO_DNS_PORT: NftMatch = {
  field: { base: "transport", offset: 2, bytes: 2 },
  is: true,
  value: Uint8Array.of(0, 53),
}
const TO_LOOPBACK: NftMatch = { field: { base: "network", offset: 16, bytes: 1 }, is: true, value: Uint8Array.of(127) }
/** IPv6 has no route_localnet: a redirected query to ::1 would time out instead of being refused at once. */
const NOT_TO_IPV6_LOOPBACK: NftMatch = {
  field: { base: "network", offset: 24, bytes: 16 },
  is: false,
  value: ipBytes("::1"),
}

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
  const commit = (chains: NftChain[], family: number) =>
    NetfilterSocket.use(netns, (socket) => socket.commit(replaceTable(TABLE, chains), family))
  if (familyOf(gateway) === 6) return commit(natChains(gateway, [NOT_TO_IPV6_LOOPBACK]), FAMILY_IPV6)
  commit([loopbackGuard(), ...natChains(gateway)], FAMILY_IPV4)
  // An interface's own setting would be lost when a repair creates it again.
  writeSysctl(netns, "net.ipv4.conf.all.route_localnet", "1", null)
}

/** With route_localnet, other endpoints could otherwise reach what listens on the container's loopback addresses. */
function loopbackGuard(): NftChain {
  const rule: NftRule = {
    line: "iifname != lo ip daddr 127.0.0.0/8 drop",
    matches: [{ field: { meta: "iifname" }, is: false, value: deviceNameBytes("lo") }, TO_LOOPBACK],
    verdict: "drop",
  }
  return { name: "loopback", hook: "prerouting", priority: IP_PRIORITY.raw, rules: [rule] }
}

function natChains(gateway: string, only: NftMatch[] = []): NftChain[] {
  const queries = (action: string, verdict: NftRule["verdict"]): NftRule[] =>
    (["udp", "tcp"] as const).map((name) => ({
      line: `${name} dport 53 ${action}`,
      matches: [metaIs("l4proto", [PROTOCOL[name]]), TO_DNS_PORT, ...only],
      verdict,
    }))
  return [
    {
      name: "destination",
      type: "nat",
      hook: "output",
      priority: IP_PRIORITY.dnat,
      rules: queries(`dnat to ${gateway}`, { dnat: ipBytes(gateway) }),
    },
    {
      name: "source",
      type: "nat",
      hook: "postrouting",
      priority: IP_PRIORITY.snat,
      rules: queries("masquerade", "masquerade"),
    },
  ]
}
