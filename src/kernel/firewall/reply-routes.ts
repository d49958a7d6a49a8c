/**
 * Routes replies from published ports on hosts with several uplinks. `ip rule ... from ADDR lookup TABLE` selects the
 * uplink by source address, but a workload's reply gets that address only after routing. So iptables marks connections
 * to such an address, and ovl's own routing rules match the mark.
 */
import { EGRESS_BRIDGE_NAME } from "../../model/dataplane.ts"
import type { FirewallState, ReplyTable } from "../../model/firewall.ts"
import { type NetlinkSocket, rule } from "../../netlink/index.ts"

/** Precedes the main table's rule (32766) and the rules that other programs add just before it. */
const PRIORITY = 30_000

export function replyRoutesMatch(socket: NetlinkSocket, egress: FirewallState["egress"]): boolean {
  const { missing, surplus } = compare(socket, egress)
  return missing.length + surplus.length === 0
}

/** Returns false if the rules were as wanted. A null `egress` removes them. */
export function applyReplyRoutes(socket: NetlinkSocket, egress: FirewallState["egress"]): boolean {
  const { missing, surplus } = compare(socket, egress)
  for (const each of surplus) rule.del(socket, each)
  for (const each of missing) rule.add(socket, each)
  return missing.length + surplus.length > 0
}

function compare(socket: NetlinkSocket, egress: FirewallState["egress"]) {
  const common = { device: EGRESS_BRIDGE_NAME, mask: REPLY_MARK_MASK, priority: PRIORITY }
  const marks = new Map(replyMarks(egress?.replies ?? []).map(({ mark, table }) => [mark, table]))
  const wanted = [...marks].map(([mark, table]) => ({ ...common, mark, table }))
  const installed = rule
    .list(socket, 4)
    .filter(({ device, mask }) => device === EGRESS_BRIDGE_NAME && mask === REPLY_MARK_MASK)
    .map(({ mark, table, priority }) => ({ ...common, mark, table, priority }))
  const isIn = (all: typeof wanted, one: (typeof wanted)[number]) =>
    all.some(({ mark, table, priority }) => mark === one.mark && table === one.table && priority === one.priority)
  return {
    missing: wanted.filter((each) => !isIn(installed, each)),
    surplus: installed.filter((each) => !isIn(wanted, each)),
  }
}

/** Bits that no common program uses: kube-proxy has 14 and 15, Tailscale 16 to 23. */
export const REPLY_MARK_MASK = 0xf0000000
const REPLY_MARK_UNIT = 0x10000000
/** Limited by the number of available marks. */
const REPLY_TABLES_MAX = 15

/** The mark of each address. Addresses with the same table have the same. */
export function replyMarks(replies: readonly ReplyTable[]): { address: string; table: number; mark: number }[] {
  const tables = [...new Set(replies.map(({ table }) => table))].sort((a, b) => a - b).slice(0, REPLY_TABLES_MAX)
  return replies.flatMap(({ address, table }) => {
    const index = tables.indexOf(table)
    return index < 0 ? [] : [{ address, table, mark: (index + 1) * REPLY_MARK_UNIT }]
  })
}
