/**
 * ovl's iptables rules as installed in the kernel. Rules are never parsed: each has a fingerprint, which is compared
 * with the one that it had after ovl wrote it. So it does not matter how a version of iptables prints a rule, nor
 * whether it can print the table at all: iptables-save leaves out tables that contain native nf_tables rules.
 */
import type { Family } from "../../model/addresses/ip.ts"
import type { TableName } from "./rules.ts"

/** A rule of another chain that jumps to a chain of ovl. */
export interface InstalledJump {
  chain: string
  target: string
  fingerprint: string
  /** It is the last rule of its chain. */
  isLast: boolean
  /** Identifies the rule to the backend. */
  id: string
}

export interface InstalledTable {
  /** Fingerprints of the rules of each chain named OVL-*, in order. */
  chains: Map<string, string[]>
  jumps: InstalledJump[]
  /** The table's other chains. */
  otherChains: Set<string>
}

export type InstalledTables = Map<TableName, InstalledTable>

/** The two implementations of iptables, which keep their rules in different places. */
export interface RulesBackend {
  /** The tables that exist. */
  read(family: Family): InstalledTables
  /** Deletes jumps, then chains with their rules. */
  remove(family: Family, table: TableName, jumps: readonly InstalledJump[], chains: readonly string[]): void
}

export function emptyTable(): InstalledTable {
  return { chains: new Map(), jumps: [], otherChains: new Set() }
}
