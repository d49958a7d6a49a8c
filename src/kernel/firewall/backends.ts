/**
 * The back ends that write the host's firewall rules (iptables-nft, iptables-legacy, netlink), and the choice among
 * them.
 */
import { tryUnlessShort } from "../../linux/errno.ts"
import { atOnce, type Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import {
  DOCKER_USER_CHAIN,
  CHAIN_PREFIX,
  NATIVE_TABLE_PREFIX,
  TABLES,
  USER_CHAIN,
} from "../../model/kernel/firewall.ts"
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
  hasNftIptables,
  parseSaveText,
  restoreLegacyRules,
  restoreNftRules,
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
/** ovl's own nf_tables tables, which have the same chains as the tables of iptables. */
export const ownTables = nftPlace(NATIVE_TABLE_PREFIX)

/** The tables of iptables-legacy, which only iptables itself can read. They cannot contain native nf_tables rules. */
export const legacyPlace: RulesPlace = {
  name: "iptables-legacy",

  *read(family) {
    return tablesOf(yield* saveLegacyRules(family))
  },

  *remove(family, table, jumps, chains) {
    const lines = [
      // `-D` deletes the first rule with this text. Among identical rules it does not matter which is deleted.
      ...jumps.map(({ chain, id }) => `-D ${chain} ${id}`),
      // All chains are emptied before one is deleted, since they refer to each other.
      ...chains.filter((chain) => chain !== USER_CHAIN).map((chain) => `-F ${chain}`),
      ...chains.map((chain) => `-X ${chain}`),
    ]
    if (lines.length > 0) yield* restoreLegacyRules(family, [`*${table}`, ...lines, "COMMIT", ""].join("\n"))
  },
}

export const PLACES: readonly RulesPlace[] = [sharedTables, ownTables, legacyPlace]

function byIptables(place: RulesPlace, restore = restoreRules): RulesBackend {
  const write = function* (family: Family, { wanted, changes }: FamilyChange) {
    const text = TABLES.map((table) => tableText(table, wanted[table], changes.get(table)!)).join("")
    if (text !== "") yield* restore(family, text)
  }
  return { place, isNative: false, write }
}

function byNetlink(place: RulesPlace, prefix: string): RulesBackend {
  return { place, isNative: true, write: (family, change) => atOnce(() => writeNatively(family, prefix, change)) }
}

const IPTABLES_NFT = byIptables(sharedTables)
const IPTABLES_LEGACY = byIptables(legacyPlace)
/** These back ends write to the tables that the program `iptables` used before the administrator switched it. */
const FORMER_NFT = byIptables(sharedTables, restoreNftRules)
const FORMER_LEGACY = byIptables(legacyPlace, restoreLegacyRules)
const NATIVE = byNetlink(ownTables, NATIVE_TABLE_PREFIX)
const NATIVE_IN_PLACE = byNetlink(sharedTables, "")

export class BackendChoice {
  /** The input that iptables has refused for each family, and the time of the refusal. */
  readonly #refused = new Map<Family, { text: string; at: number }>()
  /** For each family, the tables that ovl's rules cannot leave because the administrator has rules in their OVL-USER. */
  readonly #heldIn = new Map<Family, RulesPlace>()

  /** True while iptables counts as refusing the rules. The chosen back end can then change with time alone. */
  get isProvisional(): boolean {
    return this.#refused.size > 0
  }

  /**
   * Chooses the back end, which is iptables wherever iptables works. ovl's rules stay in their present tables while the
   * administrator has rules in OVL-USER there. Native rules go into the tables of iptables if these have a policy that
   * ovl's rules must override.
   * `restoreText` returns the input of iptables for a host without rules. `wasLegacy` is true if ovl has rules in
   * iptables-legacy.
   */
  *choose(family: Family, restoreText: () => string, wasLegacy: boolean): Steps<RulesBackend> {
    const own = yield* ownTables.read(family)
    if (own.get("filter")?.chains.get(USER_CHAIN)?.length) {
      this.#heldIn.set(family, ownTables)
      return NATIVE
    }
    const backend = hasIptables(family)
      ? tryUnlessShort(null, () => (usesNfTables(family) ? IPTABLES_NFT : IPTABLES_LEGACY))
      : null
    const former = backend && formerBackend(backend, family, wasLegacy)
    if (former && (yield* hasEffectiveUserRules(former.place, family))) {
      this.#heldIn.set(family, former.place)
      return former
    }
    this.#heldIn.delete(family)
    if (backend === null) this.#refused.delete(family)
    else if (!(yield* this.#isRefused(family, own.get("filter")?.chains.size ? restoreText : null))) return backend
    const shared = (yield* sharedTables.read(family)).get("filter")
    return shared?.hasOthers && shared.chains.size > 0 ? NATIVE_IN_PLACE : NATIVE
  }

  /** Returns the tables in which the administrator's rules have kept ovl's rules at the last `choose`, if any. */
  heldIn(family: Family): RulesPlace | undefined {
    return this.#heldIn.get(family)
  }

  /** Returns true if iptables refuses these rules even in an empty namespace. Call it after a write has failed. */
  *refuses(family: Family, text: string): Steps<boolean> {
    if (text === "" || (yield* acceptsRules(family, text))) this.#refused.delete(family)
    else this.#refused.set(family, { text, at: performance.now() })
    return this.#refused.has(family)
  }

  /**
   * Returns true if iptables counts as unusable. The caller passes `restoreText` for a test if the installed rules are
   * native, because an earlier daemon may have found iptables unusable.
   */
  *#isRefused(family: Family, restoreText: (() => string) | null): Steps<boolean> {
    const last = this.#refused.get(family)
    if (last) return performance.now() - last.at < IPTABLES_RETRY_MS || (yield* this.refuses(family, last.text))
    return restoreText !== null && (yield* this.refuses(family, restoreText()))
  }
}

/** Returns the other back end of iptables if ovl's rules may still be in its tables, and else null. */
function formerBackend(present: RulesBackend, family: Family, wasLegacy: boolean): RulesBackend | null {
  if (present === IPTABLES_NFT) return wasLegacy ? FORMER_LEGACY : null
  return !wasLegacy && hasNftIptables(family) ? FORMER_NFT : null
}

/** Returns true if these tables have ovl's chains, and the administrator has rules in their OVL-USER. */
function* hasEffectiveUserRules(place: RulesPlace, family: Family): Steps<boolean> {
  const chains = (yield* place.read(family)).get("filter")?.chains
  return !!chains?.get(USER_CHAIN)?.length && chains.size > 1
}

/**
 * Parses the output of iptables-save into installed tables, with each rule's text as its fingerprint. Exported for
 * tests.
 */
export function tablesOf(saveText: string): InstalledTables {
  const tables: InstalledTables = new Map()
  const saved = parseSaveText(saveText)
  for (const name of TABLES) {
    const table = saved.get(name)
    if (table === undefined) continue
    const found = emptyTable()
    tables.set(name, found)
    const mayDrop = (target: string) =>
      ["DROP", "REJECT"].includes(target) || (table.chains.has(target) && !target.startsWith(CHAIN_PREFIX))
    found.hasDockerFilters = table.chains.get(DOCKER_USER_CHAIN)?.some((rule) => mayDrop(targetOf(rule))) ?? false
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
