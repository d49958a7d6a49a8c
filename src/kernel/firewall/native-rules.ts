/**
 * Builds the host's rules as an nf_tables transaction, for hosts without a working iptables. The chains are the same as
 * with iptables. This file does no I/O.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { type TableName, USER_CHAIN } from "../../model/kernel/firewall.ts"
import { DELETE_RULE, NEW_CHAIN, type NftChange } from "../../netlink/nfnetlink.ts"
import { changeOfChain } from "../tables/contents.ts"
import type { InstalledTable, TableChange } from "./installed-rules.ts"
import { type FirewallRule, toNetlink } from "./rule.ts"
import type { WantedTable } from "./rules.ts"
import { type BaseChain, type HOOKS, IP_PRIORITY, newTable, newChain, newRule } from "../../netlink/nft-changes.ts"

export interface NativeTable {
  family: Family
  /** The iptables table that this table stands for. `name` is its name in nf_tables. */
  role: TableName
  name: string
}

export interface TableWrite {
  wanted: WantedTable
  installed: InstalledTable
  change: TableChange
}

/** Returns the changes for one table, or none if nothing is to be written. */
export function nativeChanges(table: NativeTable, { wanted, installed, change }: TableWrite): NftChange[] {
  const chains = [...change.chains, ...(change.createUserChain ? [USER_CHAIN] : [])]
  if (chains.length + change.hooks.length === 0) return []
  const missingBases = new Set(change.hooks.map(({ chain }) => chain)).difference(installed.otherChains)
  const add = (chain: string, rule: FirewallRule, atStart = false): NftChange => {
    const expressions = toNetlink(rule, table.family === 4 ? "ip" : "ip6")
    return { ...newRule(table.name, chain, expressions, rule.comment && `ovl: ${rule.comment}`), atStart }
  }
  return [
    newTable(table.name, false),
    ...[...missingBases].map((chain) => newChain(table.name, baseChain(table, chain))),
    ...chains.map((chain) => changeOfChain(installed.chains.has(chain) ? DELETE_RULE : NEW_CHAIN, table, chain)),
    ...change.chains.flatMap((chain) => wanted.chains.get(chain)!.map((rule) => add(chain, rule))),
    ...change.hooks.map(({ chain, rule, at }) => add(chain, rule, at === "first")),
  ]
}

/** Returns a base chain with the hook and priority that the chain of this name has in iptables. */
function baseChain({ role, name: table }: NativeTable, name: string): BaseChain {
  const hook = name.toLowerCase() as keyof typeof HOOKS
  const { raw, mangle, filter, dnat, snat } = IP_PRIORITY
  if (role === "nat") return { name, type: "nat", hook, priority: hook === "postrouting" ? snat : dnat }
  // `restoreMark` replaces the packet's whole mark, so ovl's own mangle table runs before other programs set marks.
  return { name, hook, priority: { raw, mangle: table === role ? mangle : mangle - 1, filter }[role] }
}
