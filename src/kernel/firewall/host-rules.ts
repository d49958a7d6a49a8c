/** Writes, compares and removes ovl's iptables rules on this host. `rules.ts` defines them. */
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { CHAIN_PREFIX, type FirewallState, type TableName, TABLES } from "../../model/kernel/firewall.ts"
import type { SavedHostState } from "../saved-host-state.ts"
import {
  chainText,
  compareTable,
  emptyTable,
  hookPlace,
  type InstalledJump,
  type InstalledTable,
  type InstalledTables,
  isJumpOf,
  type RulesBackend,
  type TableChange,
  tableText,
} from "./installed-rules.ts"
import { parseSaveText, restoreLegacyRules, restoreRules, saveLegacyRules, targetOf, usesNfTables } from "./iptables.ts"
import { deleteUnusedChain, deleteUnusedTable, nftBackend } from "./nft-backend.ts"
import { PORTS_CHAIN } from "./port-chains.ts"
import { portFamilies } from "./port-map.ts"
import { toIptables } from "./rule.ts"
import { DOCKER_USER_CHAIN, SOURCE_NAT_CHAIN, type WantedTable, wantedTables } from "./rules.ts"
import { VNI_MATCH } from "./vxlan-filter.ts"

const FAMILIES: readonly Family[] = [4, 6]
const NO_RULES: FirewallState = { vxlan: null, egress: null }

/** Identifies the text that was written to a chain or for a jump, and the fingerprints that it then had. */
function writtenHash(text: string, fingerprints: readonly string[]): string {
  return `${Bun.hash(text).toString(36)} ${fingerprintsHash(fingerprints)}`
}

function fingerprintsHash(fingerprints: readonly string[]): string {
  return Bun.hash(fingerprints.join()).toString(36)
}

interface FamilyRules {
  state: FirewallState
  family: Family
  /** The ports that fit the maps of `inet ovl` are there, and need no rule. */
  hasPortMap: boolean
}

interface FamilyChange {
  installed: InstalledTables
  wanted: Record<TableName, WantedTable>
  changes: Map<TableName, TableChange>
}

/** Null if nothing differed; else whether source NAT was in place before. */
type Applied = "source-nat" | "no-source-nat" | null

export class HostRules {
  /** The implementation that the rules of a family were last written with. */
  private readonly backends = new Map<Family, RulesBackend>()

  /** False on a kernel without xt_bpf: then the VXLAN of other programs passes from members only, too. */
  private matchesVnis = true

  constructor(private readonly saved: SavedHostState) {}

  /** What is wrong, a line each; empty if all rules are as written. Errors: no_iptables. */
  *difference(state: FirewallState, hasPortMap: boolean): Steps<string[]> {
    const lines: string[] = []
    for (const family of this.familiesOf(state)) {
      const { changes } = yield* this.compare({ state, family, hasPortMap })
      for (const { differences } of changes.values()) lines.push(...differences)
    }
    return lines
  }

  /** Writes what differs. Errors: no_iptables, iptables_failed. */
  *apply(state: FirewallState, hasPortMap: boolean): Steps<{ wrote: boolean; sourceNatWasMissing: boolean }> {
    const before: Applied[] = []
    for (const family of this.familiesOf(state)) before.push(yield* this.applyFamily({ state, family, hasPortMap }))
    const changed = before.filter((installed) => installed !== null)
    if (changed.length > 0 && state.vxlan === null && state.egress === null && !state.tunnel) this.removeCreated()
    return { wrote: changed.length > 0, sourceNatWasMissing: changed.includes("no-source-nat") }
  }

  /** The installed jumps to the published ports. Errors: no_iptables. */
  *portJumps(state: FirewallState): Steps<InstalledJump[]> {
    const jumps: InstalledJump[] = []
    for (const family of portFamilies(state))
      jumps.push(...((yield* backendOf(family).read(family)).get("nat")?.jumps ?? []))
    return jumps.filter(({ target }) => target === PORTS_CHAIN)
  }

  /** Removes all of ovl's rules, in both implementations of iptables. Returns a line for each family that had some. */
  *remove(): Steps<string[]> {
    const removed: Family[] = []
    for (const family of FAMILIES) {
      const found = [yield* removeAll(nftBackend, family), yield* removeAll(legacyBackend, family)]
      if (found.includes(true)) removed.push(family)
    }
    this.removeCreated()
    return removed.map((family) => `${family === 4 ? "iptables" : "ip6tables"} chains ${CHAIN_PREFIX}*`)
  }

  /** ovl's chains and jumps, a line each, sorted. */
  *list(): Steps<string[]> {
    const lines: string[] = []
    for (const family of FAMILIES) {
      const tables = [...(yield* nftBackend.read(family)), ...(yield* legacyBackend.read(family))]
      for (const [table, { chains, jumps }] of tables)
        lines.push(
          ...[...chains].map(([chain, rules]) => `${family}/${table} ${chain} ${rules.join()}`),
          ...jumps.map(({ chain, target, fingerprint }) => `${family}/${table} ${chain} -> ${target} ${fingerprint}`),
        )
    }
    return lines.sort()
  }

  /** IPv6 rules are compared only if a VTEP, the bridge or an endpoint of the host has an IPv6 address, or if ovl has written some before. */
  private familiesOf(state: FirewallState): Family[] {
    const addresses = [...(state.vxlan?.members ?? []), ...(state.hostMembers ?? []).flatMap((each) => each.addresses)]
    const wantsIpv6 = addresses.some((address) => address.includes(":"))
    return wantsIpv6 || state.egress?.ipv6 || this.saved.read().ipv6Rules ? [4, 6] : [4]
  }

  private *compare({ state, family, hasPortMap }: FamilyRules): Steps<FamilyChange> {
    const installed = yield* backendOf(family).read(family)
    const hasDockerUser = installed.get("filter")?.otherChains.has(DOCKER_USER_CHAIN) ?? false
    const vxlan = state.vxlan && { ...state.vxlan, ...(this.matchesVnis ? {} : { vnis: null }) }
    const wanted = wantedTables({ ...state, vxlan }, family, hasDockerUser, hasPortMap)
    const { rules: written } = this.saved.read()
    const changes = new Map(
      TABLES.map((table) => {
        const isAsWritten = (ruleKey: string, text: string, fingerprints: readonly string[]) =>
          written[`${family} ${table} ${ruleKey}`] === writtenHash(text, fingerprints)
        return [table, compareTable(table, wanted[table], installed.get(table) ?? emptyTable(), isAsWritten)]
      }),
    )
    return { installed, wanted, changes }
  }

  private *applyFamily(rules: FamilyRules, isRetry = false): Steps<Applied> {
    const { family } = rules
    const { installed, wanted, changes } = yield* this.compare(rules)
    if ([...changes.values()].every(({ differences }) => differences.length === 0)) return null
    const hadSourceNat = this.hasSourceNat(family, installed.get("nat"))
    yield* this.leaveOtherBackend(family)
    const text = TABLES.map((table) => tableText(table, wanted[table], changes.get(table)!)).join("")
    if (text !== "") {
      this.saveCreated(family, wanted, installed)
      try {
        yield* restoreRules(family, text)
      } catch (error) {
        if (!text.includes(VNI_MATCH)) throw error
        // The messages of iptables do not distinguish a missing module from a transient fault, such as a held lock.
        return yield* isRetry ? this.applyWithoutVnis(rules) : this.applyFamily(rules, true)
      }
    }
    yield* this.cleanUp(family, wanted, changes)
    return hadSourceNat ? "source-nat" : "no-source-nat"
  }

  private *applyWithoutVnis(rules: FamilyRules): Steps<Applied> {
    this.matchesVnis = false
    try {
      return yield* this.applyFamily(rules)
    } catch (error) {
      // The match was not the cause.
      this.matchesVnis = true
      throw error
    }
  }

  /** False if others have changed or removed the rules. */
  private hasSourceNat(family: Family, nat: InstalledTable | undefined): boolean {
    const rules = nat?.chains.get(SOURCE_NAT_CHAIN)
    if (rules === undefined || !nat?.jumps.some(({ target }) => target === SOURCE_NAT_CHAIN)) return false
    const written = this.saved.read().rules[`${family} nat ${SOURCE_NAT_CHAIN}`]
    return written === undefined || written.endsWith(` ${fingerprintsHash(rules)}`)
  }

  /** The administrator may have switched iptables, also while ovl was not running. */
  private *leaveOtherBackend(family: Family): Steps<void> {
    const backend = backendOf(family)
    if (this.backends.get(family) === backend) return
    yield* removeAll(backend === nftBackend ? legacyBackend : nftBackend, family)
    this.backends.set(family, backend)
  }

  /**
   * Deletes what the new rules replace, and records the fingerprints of those that were written. Other programs may
   * have changed the rest while iptables ran.
   */
  private *cleanUp(
    family: Family,
    wanted: Record<TableName, WantedTable>,
    changes: ReadonlyMap<TableName, TableChange>,
  ): Steps<void> {
    const backend = backendOf(family)
    let installed = yield* backend.read(family)
    for (const [table, change] of changes) {
      const { jumps, chains } = installed.get(table) ?? emptyTable()
      // In a table that was created anew, the id of a jump is that of another rule.
      const surplusJumps = change.surplusJumps.filter((jump) => jumps.some((each) => isSameJump(each, jump)))
      const surplusChains = change.surplusChains.filter((chain) => chains.has(chain))
      if (surplusJumps.length + surplusChains.length === 0) continue
      yield* backend.remove(family, table, surplusJumps, surplusChains)
      installed = yield* backend.read(family)
    }
    this.saved.update((state) => {
      const others = Object.entries(state.rules).filter(([ruleKey]) => !ruleKey.startsWith(`${family} `))
      const own = [...changes].flatMap(([table, { chains, hooks }]) => {
        const written = new Set([...chains, ...hooks.map(hookPlace)])
        return placeHashes(wanted[table], installed.get(table) ?? emptyTable()).map(([place, hash]) => {
          const ruleKey = `${family} ${table} ${place}`
          return [ruleKey, written.has(place) ? hash : (state.rules[ruleKey] ?? hash)]
        })
      })
      state.rules = Object.fromEntries([...others, ...own])
    })
  }

  /** iptables-nft creates tables and standard chains with their first rule, and never deletes them. */
  private saveCreated(family: Family, wanted: Record<TableName, WantedTable>, installed: InstalledTables): void {
    if (!usesNfTables(family)) {
      if (family === 6) this.saved.update((state) => Object.assign(state, { ipv6Rules: true }))
      return
    }
    const used = TABLES.filter((table) => wanted[table].hooks.length > 0)
    const tables = used.filter((table) => !installed.has(table)).map((table) => `${family}/${table}`)
    const chains = used.flatMap((table) =>
      wanted[table].hooks.flatMap(({ chain }) =>
        installed.get(table)?.otherChains.has(chain) ? [] : [`${family}/${table}/${chain}`],
      ),
    )
    if (tables.length + chains.length === 0 && family === 4) return
    this.saved.update((state) => {
      state.tables = [...new Set([...state.tables, ...tables])]
      state.chains = [...new Set([...state.chains, ...chains])]
      state.ipv6Rules ||= family === 6
    })
  }

  /** Deletes the tables and standard chains that did not exist before ovl, unless other programs now use them. */
  private removeCreated(): void {
    const { tables, chains, rules, ipv6Rules } = this.saved.read()
    for (const one of chains) {
      const [family, table = "", chain = ""] = one.split("/")
      deleteUnusedChain(family === "6" ? 6 : 4, table, chain)
    }
    for (const one of tables) {
      const [family, table = ""] = one.split("/")
      deleteUnusedTable(family === "6" ? 6 : 4, table)
    }
    if (tables.length + chains.length + Object.keys(rules).length === 0 && !ipv6Rules) return
    this.saved.update((state) => Object.assign(state, { tables: [], chains: [], rules: {}, ipv6Rules: false }))
  }
}

function isSameJump(a: InstalledJump, b: InstalledJump): boolean {
  return a.id === b.id && hookPlace(a) === hookPlace(b)
}

function placeHashes(wanted: WantedTable, { chains, jumps }: InstalledTable): [string, string][] {
  return [
    ...[...wanted.chains.keys()].map((chain): [string, string] => {
      return [chain, writtenHash(chainText(wanted, chain), chains.get(chain) ?? [])]
    }),
    ...wanted.hooks.map((hook): [string, string] => {
      const jump = jumps.find((each) => isJumpOf(each, hook))
      return [hookPlace(hook), writtenHash(toIptables(hook.rule), [jump?.fingerprint ?? ""])]
    }),
  ]
}

/** The implementation that this host's iptables programs use. Errors: no_iptables. */
function backendOf(family: Family): RulesBackend {
  return usesNfTables(family) ? nftBackend : legacyBackend
}

/** Returns false if there were none. */
function* removeAll(backend: RulesBackend, family: Family): Steps<boolean> {
  const wanted = wantedTables(NO_RULES, family, false)
  let found = false
  for (const [table, installed] of yield* backend.read(family)) {
    const { surplusJumps, surplusChains } = compareTable(table, wanted[table], installed, () => false)
    yield* backend.remove(family, table, surplusJumps, surplusChains)
    found ||= surplusJumps.length + surplusChains.length > 0
  }
  return found
}

// Rules of iptables-legacy, which only iptables itself can read. Its tables cannot contain native nf_tables rules.

const legacyBackend: RulesBackend = {
  *read(family) {
    return tablesOf(yield* saveLegacyRules(family))
  },

  *remove(family, table, jumps, chains) {
    const lines = [
      // Deletes the first rule with this text. Among identical rules it does not matter which.
      ...jumps.map(({ chain, id }) => `-D ${chain} ${id}`),
      // All chains are emptied before one is deleted, since they refer to each other.
      ...chains.map((chain) => `-F ${chain}`),
      ...chains.map((chain) => `-X ${chain}`),
    ]
    if (lines.length > 0) yield* restoreLegacyRules(family, [`*${table}`, ...lines, "COMMIT", ""].join("\n"))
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
        const place = { chain, isFirst: index === 0, isLast: index === rules.length - 1 }
        found.jumps.push({ ...place, target, fingerprint: rule, id: rule })
      }
    }
  }
  return tables
}
