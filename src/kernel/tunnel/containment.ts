/**
 * Keeps packets for the tunnel off every other interface, with or without its device: an `unreachable` route beneath
 * the tunnel's, a routing rule ahead of other programs' tables, and the filter. Created first and removed last.
 */
import { OvlError } from "../../base/errors.ts"
import { STANDBY_DEVICE, TUNNEL_DEVICE, TUNNEL_RANGE } from "../../model/tunnel/addresses.ts"
import { RT_TABLE_MAIN } from "../../netlink/constants.ts"
import { link, type NetlinkSocket, route, rule } from "../../netlink/index.ts"
import { applyHostTable } from "../firewall/nft-table.ts"
import { FILTER_TABLE, filterTable } from "./filter.ts"
import { removeDevice } from "./wireguard.ts"
import { removeSocket } from "./wireguard-go.ts"

const DEVICES = [STANDBY_DEVICE, TUNNEL_DEVICE]
const UNREACHABLE = { dst: TUNNEL_RANGE, type: "unreachable" } as const
/** VPN clients and hosts with several uplinks have rules that send everything to a table with a default route. */
const RULE = { dst: TUNNEL_RANGE, table: RT_TABLE_MAIN, priority: 100 }
const NAMES = {
  filter: `nf_tables inet ${FILTER_TABLE}`,
  route: `route unreachable ${TUNNEL_RANGE}`,
  rule: `ip rule to ${TUNNEL_RANGE}`,
}

/** Returns the names of the objects that were missing or wrong. Errors: tunnel_failed, and the kernel's. */
export function ensureContainment(host: NetlinkSocket): string[] {
  const written: string[] = []
  if (!hasRoute(host)) {
    route.replace(host, UNREACHABLE)
    written.push(NAMES.route)
  }
  const rules = rule.list(host, 4)
  // A kernel without policy routing lists no rules, and needs none.
  if (rules.length > 0 && !rules.some(isOwnRule)) {
    rule.add(host, RULE)
    written.push(NAMES.rule)
  }
  const changed = applyHostTable(filterTable())
  if (changed === null)
    throw new OvlError("tunnel_failed", `cannot create ${NAMES.filter}: not supported by this kernel`, {
      hint: "use a kernel with CONFIG_NF_TABLES_INET",
    })
  return changed ? [...written, NAMES.filter] : written
}

/** Removes the devices and then their containment. Returns a line for each object. */
export function removeTunnel(host: NetlinkSocket): string[] {
  const removed = DEVICES.flatMap((name) => (removeDevice(host, name) ? [`link ${name}`] : []))
  // A killed wireguard-go leaves its socket. Without device and route, a socket is that of another namespace's daemon.
  if (removed.length > 0 || hasRoute(host))
    for (const name of DEVICES) if (link.get(host, name) === null) removeSocket(name)
  if (applyHostTable({ ...filterTable(), chains: [] })) removed.push(NAMES.filter)
  if (rule.list(host, 4).some(isOwnRule)) {
    rule.del(host, RULE)
    removed.push(NAMES.rule)
  }
  if (hasRoute(host)) {
    route.del(host, UNREACHABLE)
    removed.push(NAMES.route)
  }
  return removed
}

function hasRoute(host: NetlinkSocket): boolean {
  return route.list(host, { family: 4 }).some(({ dst, type }) => dst === TUNNEL_RANGE && type === "unreachable")
}

function isOwnRule({ dst, table, priority }: rule.Rule): boolean {
  return dst === RULE.dst && table === RULE.table && priority === RULE.priority
}
