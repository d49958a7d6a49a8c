/** Rules of iptables-legacy, which only iptables itself can read. Its tables cannot contain native nf_tables rules. */
import { restoreLegacyRules, saveLegacyRules } from "./iptables.ts"
import { emptyTable, type InstalledTables, type RulesBackend } from "./installed-rules.ts"
import { CHAIN_PREFIX, TABLES } from "./rules.ts"
import { parseSaveText, targetOf } from "./save-text.ts"

export const legacyBackend: RulesBackend = {
  read: (family) => tablesOf(saveLegacyRules(family)),

  remove(family, table, jumps, chains) {
    const lines = [
      // Deletes the first rule with this text. Among identical rules it does not matter which.
      ...jumps.map(({ chain, id }) => `-D ${chain} ${id}`),
      // All chains are emptied before one is deleted, since they refer to each other.
      ...chains.map((chain) => `-F ${chain}`),
      ...chains.map((chain) => `-X ${chain}`),
    ]
    if (lines.length > 0) restoreLegacyRules(family, [`*${table}`, ...lines, "COMMIT", ""].join("\n"))
  },
}

/** The fingerprint of a rule is its text. Exported for tests. */
export function tablesOf(saveText: string): InstalledTables {
  const tables: InstalledTables = new Map()
  const saved = parseSaveText(saveText)
  for (const name of TABLES) {
    const table = saved.get(name)
    if (table === undefined) continue
    const found = emptyTable()
    tables.set(name, found)
    for (const [chain, rules] of table.chains) {
      if (chain.startsWith(CHAIN_PREFIX)) {
        found.chains.set(chain, rules)
        continue
      }
      found.otherChains.add(chain)
      for (const [index, rule] of rules.entries()) {
        const target = targetOf(rule)
        if (!target.startsWith(CHAIN_PREFIX)) continue
        found.jumps.push({ chain, target, fingerprint: rule, isLast: index === rules.length - 1, id: rule })
      }
    }
  }
  return tables
}
