/**
 * The nf_tables table `inet ovl-wg`: the tunnel's addresses and VXLAN port exist only on its devices, and the tunnel
 * leads neither to this host's other services nor to other interfaces.
 */
import { VXLAN_PORT } from "../../base/limits.ts"
import {
  HELLO_PORT,
  RELAYED_RANGE,
  SECURE_VXLAN_PORT,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
  TUNNEL_RANGE,
} from "../../model/tunnel/addresses.ts"
import { daddr, dport, iif, l4proto, oif, saddr } from "../firewall/matches.ts"
import type { Chain, Table } from "../firewall/nft-table.ts"
import { ACCEPT, DROP, type Rule, rule } from "../firewall/rule.ts"

export const FILTER_TABLE = "ovl-wg"
/** Before iptables' filter table, and before source NAT, which would hide a tunnel address. */
const PRIORITY = -10

export function filterTable(): Table {
  const [fromTunnel, toTunnel] = [iif({ prefix: TUNNEL_DEVICE }), oif({ prefix: TUNNEL_DEVICE })]
  const elsewhere = [dport("udp", SECURE_VXLAN_PORT), daddr(TUNNEL_RANGE), saddr(TUNNEL_RANGE)]
  const drops = elsewhere.map((match) => rule([match], DROP))
  const served = [dport("udp", TUNNEL_PORT, HELLO_PORT), dport("udp", VXLAN_PORT), l4proto("icmp")]
  const chain = (hook: Chain["hook"], rules: Rule[]): Chain => ({ name: hook, hook, priority: PRIORITY, rules })
  const chains = [
    chain("input", [
      ...served.map((match) => rule([fromTunnel, match], ACCEPT)),
      rule([fromTunnel], DROP),
      rule([iif("lo")], ACCEPT),
      ...drops,
    ]),
    chain("forward", [
      rule([fromTunnel, toTunnel, daddr(RELAYED_RANGE)], ACCEPT),
      rule([fromTunnel], DROP),
      rule([toTunnel], DROP),
    ]),
    chain("postrouting", [rule([toTunnel], ACCEPT), rule([oif("lo")], ACCEPT), ...drops]),
  ]
  return { family: "inet", name: FILTER_TABLE, chains }
}
