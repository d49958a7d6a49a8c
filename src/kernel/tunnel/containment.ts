/**
 * Keeps packets for the tunnel off every other interface, whether or not the tunnel's device exists. It uses an
 * `unreachable` route beneath the tunnel's routes, routing rules ahead of other programs' tables, and an nf_tables
 * filter. These are created before the device and removed after it.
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
import { RT_TABLE_MAIN, RTPROT_KERNEL } from "../../netlink/constants.ts"
import { link, NetlinkSocket, route, rule as ipRule } from "../../netlink/index.ts"
import { daddr, dport, iif, l4proto, not, oif, saddr } from "../firewall/matches.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { ACCEPT, DROP, rule } from "../firewall/rule.ts"
import type { OwnRule } from "../routing/by-difference.ts"
import { applyRuleChanges, compareHostRules, LOCAL_FIRST } from "../routing/host-routing-rules.ts"
import { removeMerger } from "./merger.ts"
import { PassthroughTable } from "./passthrough.ts"
import { SenderFilter } from "./sender-filter.ts"
import { removeDeviceNow, setReturnRoute } from "./wireguard.ts"
import { removeSocket } from "./wireguard-go.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"

const DEVICES = [STANDBY_DEVICE, TUNNEL_DEVICE]
/** systemd-networkd deletes routes without an interface unless they have the protocol `kernel` (networkd.conf(5)). */
const UNREACHABLE = { dst: TUNNEL_RANGE, type: "unreachable", protocol: RTPROT_KERNEL } as const
/**
 * These rules send the tunnel's range to this host's addresses and to the main table, ahead of the rules by which VPN
 * clients and hosts with several uplinks send everything to a table with a default route.
 */
const RULES: readonly OwnRule[] = [
  { family: 4, dst: TUNNEL_RANGE, ...LOCAL_FIRST },
  { family: 4, dst: TUNNEL_RANGE, table: RT_TABLE_MAIN, priority: 100 },
]
const NAMES = {
  filter: `nf_tables inet ${TUNNEL_TABLE}`,
  route: `route unreachable ${TUNNEL_RANGE}`,
  rule: `ip rule to ${TUNNEL_RANGE}`,
}

export function ensureContainment(): string[] {
  using host = NetlinkSocket.open()
  const written: string[] = []
  if (installedRoute(host)?.protocol !== UNREACHABLE.protocol) {
    route.replace(host, UNREACHABLE)
    written.push(NAMES.route)
  }
  // A kernel without policy routing lists no rules, and needs none.
  if (ipRule.list(host, 4).length > 0 && setRules(host, RULES)) written.push(NAMES.rule)
  const table = new OwnedTable(HOST_NAMESPACE, filterTable())
  const changed = nullOnErrno(UNSUPPORTED, () => table.ensure())
  if (changed === null)
    throw new OvlError("tunnel_failed", `cannot create ${NAMES.filter}: not supported by this kernel`, {
      hint: "use a kernel with CONFIG_NF_TABLES_INET",
    })
  return changed ? [...written, NAMES.filter] : written
}

export function removeTunnel(): string[] {
  using host = NetlinkSocket.open()
  const ofMerger = removeMerger()
  const removed = DEVICES.flatMap((name) => (removeDeviceNow(name) ? [`link ${name}`] : []))
  // A killed wireguard-go leaves its socket file. If this namespace had neither device nor route, the file belongs to
  // another namespace's daemon and stays.
  if (removed.length > 0 || installedRoute(host))
    for (const name of DEVICES) if (link.get(host, name) === null) removeSocket(name)
  if (new OwnedTable(HOST_NAMESPACE, filterTable()).ensure(null)) removed.push(NAMES.filter)
  removed.push(...new SenderFilter().apply(null), ...new PassthroughTable().apply(null))
  if (setRules(host, [])) removed.push(NAMES.rule)
  if (setReturnRoute(host, null)) removed.push(`ip rule from ${DIRECT_RANGE}`)
  if (installedRoute(host)) {
    route.del(host, UNREACHABLE)
    removed.push(NAMES.route)
  }
  return [...ofMerger, ...removed]
}

function installedRoute(host: NetlinkSocket): route.KernelRoute | undefined {
  return route.list(host, { family: 4 }).find(({ dst, type }) => dst === TUNNEL_RANGE && type === "unreachable")
}

/** Makes `wanted` the rules for the tunnel's range. Returns false if they were already. */
function setRules(host: NetlinkSocket, wanted: readonly OwnRule[]): boolean {
  const isOwn = ({ dst, table, priority }: ipRule.Rule) =>
    dst === TUNNEL_RANGE && RULES.some((each) => each.table === table && each.priority === priority)
  return applyRuleChanges(host, compareHostRules(host, [4], wanted, isOwn))
}

// The code below builds the nf_tables table `inet ovl-wg`. It confines the tunnel's addresses and VXLAN port to the
// tunnel's devices, and keeps the tunnel from reaching this host's other services or other interfaces.

/** The chains run before iptables' filter table, and before source NAT, which would hide a tunnel address. */
const FILTER_PRIORITY = -10

export function filterTable(): Table {
  const fromTunnel = iif({ prefix: TUNNEL_DEVICE })
  const toTunnel = oif({ prefix: TUNNEL_DEVICE })
  const elsewhere = [dport("udp", SECURE_VXLAN_PORT), daddr(TUNNEL_RANGE), saddr(TUNNEL_RANGE)]
  const drops = elsewhere.map((match) => rule([match], DROP))
  // The kernel's WireGuard passes these chains with each encrypted packet, and names of devices are slow to compare.
  const unrelated = elsewhere.map(not)
  const served = [dport("udp", TUNNEL_PORT, HELLO_PORT), dport("udp", VXLAN_PORT), l4proto("icmp")]
  const chains = [
    chainAt("input", FILTER_PRIORITY, [
      rule([...unrelated, not(fromTunnel)], ACCEPT),
      ...served.map((match) => rule([fromTunnel, match], ACCEPT)),
      rule([fromTunnel], DROP),
      rule([iif("lo")], ACCEPT),
      ...drops,
    ]),
    chainAt("forward", FILTER_PRIORITY, [
      rule([fromTunnel, toTunnel, daddr(RELAYED_RANGE)], ACCEPT),
      rule([fromTunnel], DROP),
      rule([toTunnel], DROP),
    ]),
    chainAt("postrouting", FILTER_PRIORITY, [
      rule(unrelated, ACCEPT),
      rule([toTunnel], ACCEPT),
      rule([oif("lo")], ACCEPT),
      ...drops,
    ]),
  ]
  return { family: "inet", name: TUNNEL_TABLE, chains }
}
