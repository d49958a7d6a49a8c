/**
 * Keeps packets for the tunnel off every other interface, with or without its device: an `unreachable` route beneath
 * the tunnel's, a routing rule ahead of other programs' tables, and the filter. Created first and removed last.
 */
import { OvlError } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { TUNNEL_TABLE } from "../../model/kernel/firewall.ts"
import {
  DIRECT_RANGE,
  HELLO_PORT,
  RELAYED_RANGE,
  SECURE_VXLAN_PORT,
  STANDBY_DEVICE,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
  TUNNEL_RANGE,
} from "../../model/tunnel/addresses.ts"
import { RT_TABLE_MAIN } from "../../netlink/constants.ts"
import { link, NetlinkSocket, route, rule as ipRule } from "../../netlink/index.ts"
import { daddr, dport, iif, l4proto, oif, saddr } from "../firewall/matches.ts"
import type { Chain, Table } from "../tables/table.ts"
import { ACCEPT, DROP, type FirewallRule, rule } from "../firewall/rule.ts"
import { SenderFilter } from "./sender-filter.ts"
import { removeDeviceNow, setReturnRoute } from "./wireguard.ts"
import { removeSocket } from "./wireguard-go.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"

const DEVICES = [STANDBY_DEVICE, TUNNEL_DEVICE]
const UNREACHABLE = { dst: TUNNEL_RANGE, type: "unreachable" } as const
/** VPN clients and hosts with several uplinks have rules that send everything to a table with a default route. */
const RULE = { dst: TUNNEL_RANGE, table: RT_TABLE_MAIN, priority: 100 }
const NAMES = {
  filter: `nf_tables inet ${TUNNEL_TABLE}`,
  route: `route unreachable ${TUNNEL_RANGE}`,
  rule: `ip rule to ${TUNNEL_RANGE}`,
}

export function ensureContainment(): string[] {
  using host = NetlinkSocket.open()
  const written: string[] = []
  if (!hasRoute(host)) {
    route.replace(host, UNREACHABLE)
    written.push(NAMES.route)
  }
  const rules = ipRule.list(host, 4)
  // A kernel without policy routing lists no rules, and needs none.
  if (rules.length > 0 && !rules.some(isOwnRule)) {
    ipRule.add(host, RULE)
    written.push(NAMES.rule)
  }
  const changed = nullOnErrno(UNSUPPORTED, () => new OwnedTable(HOST_NAMESPACE, filterTable()).ensure())
  if (changed === null)
    throw new OvlError("tunnel_failed", `cannot create ${NAMES.filter}: not supported by this kernel`, {
      hint: "use a kernel with CONFIG_NF_TABLES_INET",
    })
  return changed ? [...written, NAMES.filter] : written
}

export function removeTunnel(): string[] {
  using host = NetlinkSocket.open()
  const removed = DEVICES.flatMap((name) => (removeDeviceNow(name) ? [`link ${name}`] : []))
  // A killed wireguard-go leaves its socket. Without device and route, a socket is that of another namespace's daemon.
  if (removed.length > 0 || hasRoute(host))
    for (const name of DEVICES) if (link.get(host, name) === null) removeSocket(name)
  if (new OwnedTable(HOST_NAMESPACE, filterTable()).ensure(null)) removed.push(NAMES.filter)
  removed.push(...new SenderFilter().apply(null))
  if (ipRule.list(host, 4).some(isOwnRule)) {
    ipRule.del(host, RULE)
    removed.push(NAMES.rule)
  }
  if (setReturnRoute(host, null)) removed.push(`ip rule from ${DIRECT_RANGE}`)
  if (hasRoute(host)) {
    route.del(host, UNREACHABLE)
    removed.push(NAMES.route)
  }
  return removed
}

function hasRoute(host: NetlinkSocket): boolean {
  return route.list(host, { family: 4 }).some(({ dst, type }) => dst === TUNNEL_RANGE && type === "unreachable")
}

function isOwnRule({ dst, table, priority }: ipRule.Rule): boolean {
  return dst === RULE.dst && table === RULE.table && priority === RULE.priority
}

// The nf_tables table `inet ovl-wg`: the tunnel's addresses and VXLAN port exist only on its devices, and the tunnel
// leads neither to this host's other services nor to other interfaces.

/** Before iptables' filter table, and before source NAT, which would hide a tunnel address. */
const FILTER_PRIORITY = -10

export function filterTable(): Table {
  const [fromTunnel, toTunnel] = [iif({ prefix: TUNNEL_DEVICE }), oif({ prefix: TUNNEL_DEVICE })]
  const elsewhere = [dport("udp", SECURE_VXLAN_PORT), daddr(TUNNEL_RANGE), saddr(TUNNEL_RANGE)]
  const drops = elsewhere.map((match) => rule([match], DROP))
  const served = [dport("udp", TUNNEL_PORT, HELLO_PORT), dport("udp", VXLAN_PORT), l4proto("icmp")]
  const chain = (hook: Chain["hook"], rules: FirewallRule[]): Chain => ({
    name: hook,
    hook,
    priority: FILTER_PRIORITY,
    rules,
  })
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
  return { family: "inet", name: TUNNEL_TABLE, chains }
}
