/** Settings of a container's network namespace besides interfaces. They need no cleanup. */
import { writeSysctl } from "../../kernel/sysctl.ts"
import { ipBytes } from "../../model/addresses/ip.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { FAMILY_IPV4, NetfilterSocket } from "../../netlink/nfnetlink.ts"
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

/** Nomad leaves this to the network's plugins. */
export function setLoopbackUp(netns: string): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  link.set(socket, "lo", { up: true })
}

/**
 * Sends all DNS queries over IPv4 to `gateway`, for runtimes that do not write it into resolv.conf. Queries to 127.0.0.1,
 * the name server of a container without that file, are among them. Throws `LinuxError` on a kernel without nft_nat.
 */
export function redirectDnsQueries(netns: string, ifname: string, gateway: string): void {
  const queries = (action: string, verdict: NftRule["verdict"]): NftRule[] =>
    (["udp", "tcp"] as const).map((name) => ({
      line: `${name} dport 53 ${action}`,
      matches: [metaIs("l4proto", [PROTOCOL[name]]), TO_DNS_PORT],
      verdict,
    }))
  // With route_localnet, other endpoints could otherwise reach what listens on the container's loopback addresses.
  const guard: NftRule = {
    line: "iifname != lo ip daddr 127.0.0.0/8 drop",
    matches: [{ field: { meta: "iifname" }, is: false, value: deviceNameBytes("lo") }, TO_LOOPBACK],
    verdict: "drop",
  }
  const chains: NftChain[] = [
    { name: "loopback", hook: "prerouting", priority: IP_PRIORITY.raw, rules: [guard] },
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
  NetfilterSocket.use(netns, (socket) => socket.commit(replaceTable(TABLE, chains), FAMILY_IPV4))
  writeSysctl(netns, `net.ipv4.conf.${ifname.replaceAll(".", "/")}.route_localnet`, "1", null)
}
