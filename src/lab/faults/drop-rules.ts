/**
 * Drops all frames on the paths of faults, by nf_tables rules of family bridge. The interfaces keep their carrier, as
 * with a fault somewhere between two switches.
 */
import { OvlError } from "../../base/errors.ts"
import { dport, etherSaddr, iif, l4proto, network, oif, payload } from "../../kernel/firewall/matches.ts"
import { type Chain, ruleComments, tableNames } from "../../kernel/tables/table.ts"
import { ACCEPT, DROP, type FirewallRule, rule } from "../../kernel/firewall/rule.ts"
import { LinuxError } from "../../linux/errno.ts"
import { FAST_PATH_TABLE } from "../../model/kernel/fast-path.ts"
import { NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { uint16 } from "../../packets/fields.ts"
import type { Bridge } from "./bridges.ts"
import type { FaultPath } from "./fault-paths.ts"
import { OwnedTable } from "../../kernel/tables/owned-table.ts"
import { PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-changes.ts"

const TABLE = { family: "bridge", name: "ovl-lab" } as const
const CHAIN = "cuts"

function clusterTraffic(ports: readonly number[]): FirewallRule[] {
  const tcp = ports.flatMap((port) => [
    rule([dport("tcp", port)], ACCEPT, `tcp dport ${port} accept`),
    rule([l4proto("tcp"), payload("transport", 0, uint16(port))], ACCEPT, `tcp sport ${port} accept`),
  ])
  return ports.length === 0 ? [] : [rule([network("arp")], ACCEPT, "arp accept"), ...tcp]
}

/** Returns the key that the path's drop rule has in the result of `readDropRules`. */
export function dropRuleKey(path: FaultPath): string {
  return keyOf(ruleOf(path))
}

function keyOf({ comment }: FirewallRule): string {
  return `${CHAIN} ${comment}`
}

/** Returns the keys of a bridge's drop rules. The set is empty on a kernel without nf_tables. */
export function readDropRules({ netns }: Bridge): Set<string> {
  return new Set(NetfilterSocket.useIfSupported(netns, (socket) => ruleComments(socket, TABLE)))
}

/**
 * Replaces all drop rules of a bridge in one transaction if they differ from the rules for `paths`, and returns whether
 * they did. With `exemptPorts`, ARP and TCP of these ports pass. Errors: lab_cut_refused.
 */
export function ensureDropRules(bridge: Bridge, paths: readonly FaultPath[], exemptPorts: readonly number[]): boolean {
  const rules = [...(paths.length > 0 ? clusterTraffic(exemptPorts) : []), ...paths.map(ruleOf)]
  if (readDropRules(bridge).symmetricDifference(new Set(rules.map(keyOf))).size === 0) return false
  const chain: Chain = { name: CHAIN, hook: "forward", priority: PRIORITY_FILTER_BRIDGED, rules }
  try {
    new OwnedTable(bridge.netns, { ...TABLE, chains: rules.length > 0 ? [chain] : [] }).replace()
    return true
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    throw new OvlError("lab_cut_refused", `lab: cannot block a link: ${error.message}`, {
      hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
      cause: error,
    })
  }
}

/**
 * Returns whether a bridge with drop rules still has its fast path, whose frames skip the rules. The daemon removes the
 * fast path when it notices the table of the rules.
 */
export function bypassesDropRules({ netns }: Bridge): boolean {
  const tables = new Set(NetfilterSocket.useIfSupported(netns, tableNames))
  return tables.has(`${TABLE.family} ${TABLE.name}`) && tables.has(FAST_PATH_TABLE)
}

function ruleOf({ from, sourceMac, to }: FaultPath): FirewallRule {
  const devices = `iifname "${from}" oifname "${to}"`
  if (sourceMac === null) return rule([iif(from), oif(to)], DROP, `${devices} drop`)
  return rule([iif(from), oif(to), etherSaddr(sourceMac)], DROP, `${devices} ether saddr ${sourceMac} drop`)
}
