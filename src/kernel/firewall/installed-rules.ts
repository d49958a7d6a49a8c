/**
 * Compares the installed rules with the wanted rules, and builds the input for `iptables-restore --noflush` that
 * corrects them, without I/O. The input for each table takes effect atomically, so no packet sees half of a change.
 */
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { type TableName, TABLES, USER_CHAIN } from "../../model/kernel/firewall.ts"
import { toIptables } from "./rule.ts"
import type { Hook, WantedTable } from "./rules.ts"

/** Whether a chain or jump still has the fingerprints that it had after `text` was written. */
export type IsAsWritten = (ruleKey: string, text: string, fingerprints: readonly string[]) => boolean

export interface TableChange {
  /** Chains to write again. */
  chains: string[]
  /** Jumps to add. */
  hooks: Hook[]
  createUserChain: boolean
  /** The jumps to delete after `hooks` have been added. */
  surplusJumps: InstalledJump[]
  surplusChains: string[]
  /** A human-readable line for each difference. */
  differences: string[]
}

export function compareTable(
  name: TableName,
  wanted: WantedTable,
  installed: InstalledTable,
  isAsWritten: IsAsWritten,
): TableChange {
  const differences: string[] = []
  const chains = [...wanted.chains.keys()].filter((chain) => {
    const found = installed.chains.get(chain)
    const count = wanted.chains.get(chain)!.length
    // The number of rules is compared too, because another program may have flushed the chain before its fingerprints
    // were taken.
    if (found?.length === count && isAsWritten(chain, chainText(wanted, chain), found)) return false
    differences.push(
      `${name}: chain ${chain} ${found ? `has other rules (${found.length} of ${count})` : "is missing"}`,
    )
    return true
  })
  const kept = new Set<InstalledJump>()
  const hooks = wanted.hooks.filter((hook) => {
    const found = installed.jumps.filter((jump) => isJumpOf(jump, hook))
    const [jump] = found
    const inPlace = jump !== undefined && (hook.at === "first" || jump.isLast)
    if (found.length === 1 && inPlace && isAsWritten(hookPlace(hook), toIptables(hook.rule), [jump.fingerprint])) {
      kept.add(jump)
      return false
    }
    const what = found.length === 0 ? "is missing" : inPlace ? "is another rule" : "is not the last rule"
    differences.push(
      `${name}: the jump from ${hook.chain} to ${hook.target} ${found.length > 1 ? "is there more than once" : what}`,
    )
    return true
  })
  const surplusJumps = installed.jumps.filter((jump) => jump.target !== USER_CHAIN && !kept.has(jump))
  const surplusChains = [...installed.chains.keys()].filter((chain) => isSurplus(chain, wanted, installed))
  const createUserChain = wanted.userChain && !installed.chains.has(USER_CHAIN)
  if (createUserChain) differences.push(`${name}: chain ${USER_CHAIN} is missing`)
  const replaced = new Set(hooks.map(hookPlace))
  for (const jump of surplusJumps)
    if (!replaced.has(`${jump.chain} ${jump.target}`))
      differences.push(`${name}: surplus jump from ${jump.chain} to ${jump.target}`)
  for (const chain of surplusChains) differences.push(`${name}: surplus chain ${chain}`)
  return { chains, hooks, createUserChain, surplusJumps, surplusChains, differences }
}

/**
 * Returns true if the chain is to be deleted. The administrator's chain OVL-USER is deleted only together with ovl's
 * last chains: if it is the only chain, the administrator may be about to fill it.
 */
function isSurplus(chain: string, wanted: WantedTable, installed: InstalledTable): boolean {
  if (chain !== USER_CHAIN) return !wanted.chains.has(chain)
  return !wanted.userChain && wanted.chains.size === 0 && installed.chains.size > 1 && hasUnusedUserChain(installed)
}

/** Returns true if OVL-USER exists, is empty, and is referred to only by ovl's chains. */
export function hasUnusedUserChain({ chains, jumps }: InstalledTable): boolean {
  return chains.get(USER_CHAIN)?.length === 0 && !jumps.some(({ target }) => target === USER_CHAIN)
}

export function isJumpOf({ chain, target }: InstalledJump, hook: Hook): boolean {
  return chain === hook.chain && target === hook.target
}

/** Identifies a jump among those of its table. */
export function hookPlace({ chain, target }: Pick<Hook, "chain" | "target">): string {
  return `${chain} ${target}`
}

export function chainText(wanted: WantedTable, chain: string): string {
  return wanted.chains.get(chain)!.map(toIptables).join("\n")
}

/** Returns the input of iptables-restore for one table, which is empty if nothing is to be written. */
export function tableText(
  name: TableName,
  wanted: WantedTable,
  { chains, hooks, createUserChain }: Pick<TableChange, "chains" | "hooks" | "createUserChain">,
): string {
  if (chains.length === 0 && hooks.length === 0 && !createUserChain) return ""
  return [
    `*${name}`,
    // Naming a chain creates it, or removes its rules.
    ...[...chains, ...(createUserChain ? [USER_CHAIN] : [])].map((chain) => `:${chain} - [0:0]`),
    ...chains.flatMap((chain) => wanted.chains.get(chain)!.map((rule) => `-A ${chain} ${toIptables(rule)}`)),
    ...hooks.map(({ at, chain, rule }) => `${at === "first" ? "-I" : "-A"} ${chain} ${toIptables(rule)}`),
    "COMMIT",
    "",
  ].join("\n")
}

/** Returns the input of iptables-restore that writes these rules on a host without rules. */
export function restoreText(wanted: Record<TableName, WantedTable>): string {
  return TABLES.map((name) =>
    tableText(
      name,
      wanted[name],
      compareTable(name, wanted[name], emptyTable(), () => false),
    ),
  ).join("")
}

// The types below describe ovl's iptables rules as installed in the kernel. Rules are never parsed: each has a
// fingerprint, which is compared with its fingerprint after ovl wrote it. So it does not matter how a version of
// iptables prints a rule, nor whether it can print the table at all (iptables-save omits tables with native nf_tables
// rules).

/** A rule of another chain that jumps to a chain of ovl. */
export interface InstalledJump {
  chain: string
  target: string
  fingerprint: string
  /** True if the jump is the first rule of its chain. */
  isFirst: boolean
  isLast: boolean
  /** Identifies the rule to the backend. */
  id: string
}

export interface InstalledTable {
  /** The handle of the table `filter` in nf_tables, which differs after the table has been created again. */
  handle?: string
  /** Fingerprints of the rules of each chain named OVL-*, in order. */
  chains: Map<string, string[]>
  jumps: InstalledJump[]
  /** The names of the table's chains that are not ovl's. */
  otherChains: Set<string>
  /** Whether a rule in DOCKER-USER drops or rejects, or jumps to a chain which is not ovl's. */
  hasDockerFilters: boolean
  /**
   * Set if the table has rules that are not ovl's, including those in OVL-USER, or a policy that drops. Only the
   * nf_tables back end sets it.
   */
  hasOthers?: true
  /** Set if the policy of the table's chain FORWARD drops. Only the nf_tables back end sets it. */
  dropsForwarded?: true
}

export type InstalledTables = Map<TableName, InstalledTable>

export interface FamilyChange {
  installed: InstalledTables
  wanted: Record<TableName, WantedTable>
  changes: Map<TableName, TableChange>
}

export interface RulesBackend {
  place: RulesPlace
  /** True if the back end writes by netlink, and needs neither iptables nor its modules. */
  isNative: boolean
  /** Writes the chains and adds the jumps. It deletes nothing. */
  write(family: Family, change: FamilyChange): Steps<void>
}

/** A set of tables that can hold the host's rules: those of iptables-nft, those of iptables-legacy, or ovl's own. */
export interface RulesPlace {
  name: string
  /** Reads the tables that exist. */
  read(family: Family): Steps<InstalledTables>
  /**
   * Deletes jumps, and then chains with their rules. It never deletes a rule that the administrator has added to
   * OVL-USER meanwhile.
   */
  remove(family: Family, table: TableName, jumps: readonly InstalledJump[], chains: readonly string[]): Steps<void>
}

export function emptyTable(): InstalledTable {
  return { chains: new Map(), jumps: [], otherChains: new Set(), hasDockerFilters: false }
}
