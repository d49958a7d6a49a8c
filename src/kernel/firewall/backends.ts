/** The ways in which the host's rules reach the kernel, and the choice among them. */
import { tryOr } from "../../base/errors.ts"
import { atOnce, type Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { CHAIN_PREFIX, NATIVE_TABLE_PREFIX, TABLES, USER_CHAIN } from "../../model/kernel/firewall.ts"
import {
  emptyTable,
  type FamilyChange,
  type InstalledTables,
  type RulesBackend,
  type RulesPlace,
  tableText,
} from "./installed-rules.ts"
import {
  acceptsRules,
  hasIptables,
  parseSaveText,
  restoreLegacyRules,
  restoreRules,
  saveLegacyRules,
  targetOf,
  usesNfTables,
} from "./iptables.ts"
import { nftPlace, writeNatively } from "./nft-backend.ts"

/** After iptables has refused the rules, it is not tried again for this long. */
const IPTABLES_RETRY_MS = 10_000

/** The tables of iptables-nft. */
export const sharedTables = nftPlace("")
/** Tables of ovl's own, with the same chains. */
export const ownTables = nftPlace(NATIVE_TABLE_PREFIX)

/** The tables of iptables-legacy, which only iptables itself can read. They cannot contain native nf_tables rules. */
export const legacyPlace: RulesPlace = {
  name: "iptables-legacy",

  *read(family) {
    return tablesOf(yield* saveLegacyRules(family))
  },

  *remove(family, table, jumps, chains) {
    const lines = [
      // Deletes the first rule with this text. Among identical rules it does not matter which.
      ...jumps.map(({ chain, id }) => `-D ${chain} ${id}`),
      // All chains are emptied before one is deleted, since they refer to each other.
      ...chains.filter((chain) => chain !== USER_CHAIN).map((chain) => `-F ${chain}`),
      ...chains.map((chain) => `-X ${chain}`),
    ]
    if (lines.length > 0) yield* restoreLegacyRules(family, [`*${table}`, ...lines, "COMMIT", ""].join("\n"))
  },
}

export const PLACES: readonly RulesPlace[] = [sharedTables, ownTables, legacyPlace]

function byIptables(place: RulesPlace): RulesBackend {
  const write = function* (family: Family, { wanted, changes }: FamilyChange) {
    const text = TABLES.map((table) => tableText(table, wanted[table], changes.get(table)!)).join("")
    if (text !== "") yield* restoreRules(family, text)
  }
  return { place, isNative: false, write }
}

function byNetlink(place: RulesPlace, prefix: string): RulesBackend {
  return { place, isNative: true, write: (family, change) => atOnce(() => writeNatively(family, prefix, change)) }
}

const IPTABLES_NFT = byIptables(sharedTables)
const IPTABLES_LEGACY = byIptables(legacyPlace)
const NATIVE = byNetlink(ownTables, NATIVE_TABLE_PREFIX)
const NATIVE_IN_PLACE = byNetlink(sharedTables, "")

export class BackendChoice {
  /** By family: the input that iptables has refused, and when. */
  readonly #refused = new Map<Family, { text: string; at: number }>()

  /** True while a choice can change although neither a program nor a rule does. */
  get isProvisional(): boolean {
    return this.#refused.size > 0
  }

  /**
   * iptables where it works. A change between iptables and native rules never leaves behind rules of the administrator
   * that ovl's jump to, or a policy that they have to outweigh. `restoreText` is the input of iptables for a host without rules.
   */
  *choose(family: Family, restoreText: () => string): Steps<RulesBackend> {
    const own = yield* ownTables.read(family)
    if (own.get("filter")?.chains.get(USER_CHAIN)?.length) return NATIVE
    const backend = hasIptables(family)
      ? tryOr(null, () => (usesNfTables(family) ? IPTABLES_NFT : IPTABLES_LEGACY))
      : null
    if (backend === null) this.#refused.delete(family)
    else if (!(yield* this.#isRefused(family, own.get("filter")?.chains.size ? restoreText : null))) return backend
    const shared = (yield* sharedTables.read(family)).get("filter")
    return shared?.hasOthers && shared.chains.size > 0 ? NATIVE_IN_PLACE : NATIVE
  }

  /** Call when a write has failed. True if iptables refuses these rules on any host with this kernel. */
  *refuses(family: Family, text: string): Steps<boolean> {
    if (text === "" || (yield* acceptsRules(family, text))) this.#refused.delete(family)
    else this.#refused.set(family, { text, at: performance.now() })
    return this.#refused.has(family)
  }

  /** `restoreText`: the rules are native, perhaps since an earlier daemon has found iptables unusable. */
  *#isRefused(family: Family, restoreText: (() => string) | null): Steps<boolean> {
    const last = this.#refused.get(family)
    if (last) return performance.now() - last.at < IPTABLES_RETRY_MS || (yield* this.refuses(family, last.text))
    return restoreText !== null && (yield* this.refuses(family, restoreText()))
  }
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
        const place = { chain, isFirst: index === 0, isLast: index === rules.length - 1 }
        found.jumps.push({ ...place, target, fingerprint: rule, id: rule })
      }
    }
  }
  return tables
}
