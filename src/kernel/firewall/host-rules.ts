/** Writes, compares and removes ovl's chains on this host. `rules.ts` defines them, and `backends.ts` says how they are written. */
import { OvlError } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import {
  CHAIN_PREFIX,
  type FirewallState,
  NATIVE_TABLE_PREFIX,
  TABLES,
  USER_CHAIN,
} from "../../model/kernel/firewall.ts"
import type { Problem } from "../../model/node.ts"
import type { SavedHostState } from "../saved-host-state.ts"
import { BackendChoice, legacyPlace, ownTables, PLACES, sharedTables } from "./backends.ts"
import {
  chainText,
  compareTable,
  emptyTable,
  type FamilyChange,
  hasUnusedUserChain,
  hookPlace,
  type InstalledJump,
  type InstalledTable,
  type InstalledTables,
  isJumpOf,
  restoreText,
  type RulesBackend,
  type RulesPlace,
} from "./installed-rules.ts"
import { hasIptables, hasLegacyIptables, legacyTables, usesLegacy } from "./iptables.ts"
import { deleteUnusedChain, deleteUnusedTable } from "./nft-backend.ts"
import { PORTS_CHAIN } from "./port-chains.ts"
import { portFamilies } from "./port-map.ts"
import { toIptables } from "./rule.ts"
import { DOCKER_USER_CHAIN, SOURCE_NAT_CHAIN, type WantedTable, wantedTables } from "./rules.ts"
import { heldBack, leftBehind } from "./user-chains.ts"

const FAMILIES: readonly Family[] = [4, 6]
const NO_RULES: FirewallState = { vxlan: null, egress: null }

/** Identifies the text that was written to a chain or for a jump, and the fingerprints that it then had. */
function writtenHash({ isNative }: RulesBackend, text: string, fingerprints: readonly string[]): string {
  return `${Bun.hash(isNative ? `native ${text}` : text).toString(36)} ${fingerprintsHash(fingerprints)}`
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

/** Null if nothing differed; else whether source NAT was in place before. */
type Applied = "source-nat" | "no-source-nat" | null

export class HostRules {
  private readonly choice = new BackendChoice()
  /** By family: the place that alone has rules of ovl, once the others have been searched. */
  private readonly onlyPlaces = new Map<Family, RulesPlace>()

  /** By family: what the last search of the other places has found that the administrator has to resolve. */
  private readonly apart = new Map<Family, Problem[]>()

  /** False on a kernel without xt_bpf: then the VXLAN of other programs passes from members only, too. */
  private matchesVnis = true

  /** The IPv4 rules were last compared or written without iptables. */
  isNative = false

  constructor(private readonly saved: SavedHostState) {}

  get conflicts(): Problem[] {
    return [...this.apart.values()].flat()
  }

  /** What `difference` depends on beside its arguments and the generation of nf_tables; null if that cannot be told. */
  get circumstances(): unknown[] | null {
    if (this.choice.isProvisional || FAMILIES.some(usesLegacy) || this.conflicts.length > 0) return null
    return [this.saved.read().ipv6Rules, ...FAMILIES.map(hasIptables)]
  }

  /** What is wrong, a line each; empty if all rules are as written. Errors: no_iptables. */
  *difference(state: FirewallState, hasPortMap: boolean): Steps<string[]> {
    const lines: string[] = []
    for (const family of this.familiesOf(state)) {
      const backend = yield* this.backendFor({ state, family, hasPortMap })
      const { changes } = yield* this.compare(backend, { state, family, hasPortMap })
      for (const { differences } of changes.values()) lines.push(...differences)
      for (const { name } of yield* this.formerPlaces(backend, family)) lines.push(`surplus chains in ${name}`)
    }
    return lines
  }

  /** Writes what differs. Errors: no_iptables, iptables_failed, firewall_refused. */
  *apply(state: FirewallState, hasPortMap: boolean): Steps<{ wrote: boolean; sourceNatWasMissing: boolean }> {
    const before: Applied[] = []
    for (const family of this.familiesOf(state)) before.push(yield* this.applyFamily({ state, family, hasPortMap }))
    const changed = before.filter((installed) => installed !== null)
    if (changed.length > 0 && state.vxlan === null && state.egress === null && !state.tunnel) this.forget()
    return { wrote: changed.length > 0, sourceNatWasMissing: changed.includes("no-source-nat") }
  }

  /** The installed jumps to the published ports. Errors: no_iptables. */
  *portJumps(state: FirewallState): Steps<InstalledJump[]> {
    const jumps: InstalledJump[] = []
    for (const family of portFamilies(state)) {
      const { place } = yield* this.backendFor({ state, family, hasPortMap: true })
      jumps.push(...((yield* place.read(family)).get("nat")?.jumps ?? []))
    }
    return jumps.filter(({ target }) => target === PORTS_CHAIN)
  }

  /** Removes all of ovl's rules, wherever they are. Returns a line for each family that had some. */
  *remove(): Steps<string[]> {
    const removed = new Set<string>()
    for (const family of FAMILIES) {
      this.requireLegacyProgram(family)
      for (const place of PLACES) {
        const hadRules = yield* removeAll(place, family)
        if ((yield* removeUnusedUserChain(place, family)) || hadRules) removed.add(removalLine(place, family))
      }
    }
    this.forget()
    return [...removed]
  }

  /** ovl's chains and jumps, a line each, sorted. */
  *list(): Steps<string[]> {
    const lines: string[] = []
    for (const family of FAMILIES)
      for (const place of PLACES)
        for (const [table, { chains, jumps }] of yield* place.read(family)) {
          const name = `${family}/${place === ownTables ? NATIVE_TABLE_PREFIX : ""}${table}`
          lines.push(
            ...[...chains].map(([chain, rules]) => `${name} ${chain} ${rules.join()}`),
            ...jumps.map(({ chain, target, fingerprint }) => `${name} ${chain} -> ${target} ${fingerprint}`),
          )
        }
    return lines.sort()
  }

  /** IPv6 rules are compared only if a VTEP, the bridge or an endpoint of the host has an IPv6 address, or if ovl has written some before. */
  private familiesOf(state: FirewallState): Family[] {
    const addresses = [...(state.vxlan?.members ?? []), ...(state.hostMembers ?? []).flatMap((each) => each.addresses)]
    const wantsIpv6 = state.wireguard?.ipv6 || addresses.some((address) => address.includes(":"))
    return wantsIpv6 || state.egress?.ipv6 || this.saved.read().ipv6Rules ? [4, 6] : [4]
  }

  private *backendFor(rules: FamilyRules): Steps<RulesBackend> {
    this.requireLegacyProgram(rules.family)
    const backend = yield* this.choice.choose(rules.family, () => probeText(rules))
    if (rules.family === 4) this.isNative = backend.isNative
    return backend
  }

  /** Rules that nothing can change any more would go on dropping the packets of new nodes. */
  private requireLegacyProgram(family: Family): void {
    const wasUsed = this.saved.read().legacyFamilies.includes(family)
    if (!wasUsed || hasLegacyIptables(family) || legacyTables(family).length === 0) return
    throw new OvlError("no_iptables", "firewall: ovl has rules in iptables-legacy, which is no longer installed", {
      hint: "install iptables again, or reboot: ovl then writes its rules without iptables",
    })
  }

  private *compare(backend: RulesBackend, { state, family, hasPortMap }: FamilyRules): Steps<FamilyChange> {
    const installed = yield* backend.place.read(family)
    const hasDockerUser = installed.get("filter")?.otherChains.has(DOCKER_USER_CHAIN) ?? false
    const written = this.saved.read().rules
    const usable = this.matchesVnis || backend.isNative ? state : withoutVnis(state)
    const wanted = wantedTables(usable, family, hasDockerUser, hasPortMap)
    const changes = new Map(
      TABLES.map((table) => {
        const isAsWritten = (ruleKey: string, text: string, fingerprints: readonly string[]) =>
          written[`${family} ${table} ${ruleKey}`] === writtenHash(backend, text, fingerprints)
        return [table, compareTable(table, wanted[table], installed.get(table) ?? emptyTable(), isAsWritten)]
      }),
    )
    return { installed, wanted, changes }
  }

  /** The rules are in their new place before they leave the former one, so that no packet passes neither. */
  private *applyFamily(rules: FamilyRules, isRetry = false): Steps<Applied> {
    const { family, state } = rules
    const backend = yield* this.backendFor(rules)
    const change = yield* this.compare(backend, rules)
    const differs = [...change.changes.values()].some(({ differences }) => differences.length > 0)
    const hadSourceNat = this.hasSourceNat(family, change.installed.get("nat"))
    if (differs) {
      this.saveCreated(backend, family, change)
      try {
        yield* backend.write(family, change)
      } catch (error) {
        if (backend.isNative || !(error instanceof OvlError) || error.code !== "iptables_failed") throw error
        // The messages of iptables do not distinguish a missing module from a transient fault, such as a held lock.
        if (yield* this.choice.refuses(family, probeText(rules))) return yield* this.applyFamily(rules)
        if (!this.matchesVnis || !state.vxlan?.vnis?.length) throw error
        return yield* isRetry ? this.applyWithoutVnis(rules) : this.applyFamily(rules, true)
      }
      yield* this.cleanUp(backend, family, change)
    }
    const former = yield* this.formerPlaces(backend, family)
    for (const place of former) yield* this.leave(place, family)
    if (!differs && former.length === 0) return null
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

  /** The other places with rules of ovl. iptables may have been switched, installed or removed, also between two daemons. */
  private *formerPlaces(backend: RulesBackend, family: Family): Steps<RulesPlace[]> {
    if (this.onlyPlaces.get(family) === backend.place) return []
    this.onlyPlaces.delete(family)
    const former: RulesPlace[] = []
    const apart: Problem[] = []
    const isHeldBack = backend.place === ownTables && (yield* hasUserRules(ownTables, family))
    for (const place of PLACES.filter((each) => each !== backend.place)) {
      const installed = yield* place.read(family)
      const filter = installed.get("filter")
      const isOwnLeftover = place === ownTables && filter !== undefined && hasUnusedUserChain(filter)
      if (isOwnLeftover || surplusOf(installed, family).length > 0) former.push(place)
      if (isHeldBack && filter?.dropsForwarded) apart.push(heldBack(family))
      // Beside native rules of the administrator, these are the copies for the change.
      if (!isHeldBack && filter?.chains.get(USER_CHAIN)?.length) apart.push(leftBehind(family, place, backend.place))
    }
    this.apart.set(family, apart)
    if (former.length + apart.length === 0 && backend.place !== ownTables) this.onlyPlaces.set(family, backend.place)
    return former
  }

  private *leave(place: RulesPlace, family: Family): Steps<void> {
    yield* removeAll(place, family)
    if (place === ownTables) yield* removeUnusedUserChain(place, family)
    if (place === sharedTables) this.deleteCreated([family])
    if (place === legacyPlace)
      this.saved.update((state) => {
        state.legacyFamilies = state.legacyFamilies.filter((each) => each !== family)
      })
  }

  /**
   * Deletes what the new rules replace, and records the fingerprints of those that were written. Other programs may
   * have changed the rest while iptables ran.
   */
  private *cleanUp(backend: RulesBackend, family: Family, { wanted, changes }: FamilyChange): Steps<void> {
    const { place } = backend
    let installed = yield* place.read(family)
    for (const [table, change] of changes) {
      const { jumps, chains } = installed.get(table) ?? emptyTable()
      // In a table that was created anew, the id of a jump is that of another rule.
      const surplusJumps = change.surplusJumps.filter((jump) => jumps.some((each) => isSameJump(each, jump)))
      const surplusChains = change.surplusChains.filter((chain) => chains.has(chain))
      if (surplusJumps.length + surplusChains.length === 0) continue
      yield* place.remove(family, table, surplusJumps, surplusChains)
      installed = yield* place.read(family)
    }
    this.saved.update((state) => {
      const others = Object.entries(state.rules).filter(([ruleKey]) => !ruleKey.startsWith(`${family} `))
      const own = [...changes].flatMap(([table, { chains, hooks }]) => {
        const written = new Set([...chains, ...hooks.map(hookPlace)])
        return writtenHashes(backend, wanted[table], installed.get(table) ?? emptyTable()).map(([name, hash]) => {
          const ruleKey = `${family} ${table} ${name}`
          return [ruleKey, written.has(name) ? hash : (state.rules[ruleKey] ?? hash)]
        })
      })
      state.rules = Object.fromEntries([...others, ...own])
    })
  }

  /** iptables-nft creates tables and standard chains with their first rule, and never deletes them. */
  private saveCreated({ place }: RulesBackend, family: Family, { wanted, installed }: FamilyChange): void {
    if (place !== sharedTables) {
      this.saved.update((state) => {
        state.ipv6Rules ||= family === 6
        if (place === legacyPlace) state.legacyFamilies = [...new Set([...state.legacyFamilies, family])]
      })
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
  private deleteCreated(families: readonly Family[]): void {
    const { tables, chains } = this.saved.read()
    for (const family of families) {
      const namesOf = (all: string[]) => all.map((one) => one.split("/")).filter(([first]) => first === `${family}`)
      for (const [, table = "", chain = ""] of namesOf(chains)) deleteUnusedChain(family, table, chain)
      for (const [, table = ""] of namesOf(tables)) deleteUnusedTable(family, table)
    }
  }

  /** Call when no rule is left. */
  private forget(): void {
    this.apart.clear()
    this.deleteCreated(FAMILIES)
    const { tables, chains, rules, ipv6Rules, legacyFamilies } = this.saved.read()
    if ([tables, chains, Object.keys(rules), legacyFamilies].every(({ length }) => length === 0) && !ipv6Rules) return
    const nothing = { tables: [], chains: [], rules: {}, ipv6Rules: false, legacyFamilies: [] }
    this.saved.update((state) => Object.assign(state, nothing))
  }
}

function* hasUserRules(place: RulesPlace, family: Family): Steps<boolean> {
  return Boolean((yield* place.read(family)).get("filter")?.chains.get(USER_CHAIN)?.length)
}

function withoutVnis(state: FirewallState): FirewallState {
  return { ...state, vxlan: state.vxlan && { ...state.vxlan, vnis: null } }
}

/** The input of iptables for a host without rules. It lacks the match of VNIs, which ovl can do without. */
function probeText({ state, family, hasPortMap }: FamilyRules): string {
  return restoreText(wantedTables(withoutVnis(state), family, false, hasPortMap))
}

function removalLine(place: RulesPlace, family: Family): string {
  if (place === ownTables) return `nf_tables ${family === 4 ? "ip" : "ip6"} ${NATIVE_TABLE_PREFIX}*`
  return `${family === 4 ? "iptables" : "ip6tables"} chains ${CHAIN_PREFIX}*`
}

function isSameJump(a: InstalledJump, b: InstalledJump): boolean {
  return a.id === b.id && hookPlace(a) === hookPlace(b)
}

function writtenHashes(
  backend: RulesBackend,
  wanted: WantedTable,
  { chains, jumps }: InstalledTable,
): [string, string][] {
  return [
    ...[...wanted.chains.keys()].map((chain): [string, string] => {
      return [chain, writtenHash(backend, chainText(wanted, chain), chains.get(chain) ?? [])]
    }),
    ...wanted.hooks.map((hook): [string, string] => {
      const jump = jumps.find((each) => isJumpOf(each, hook))
      return [hookPlace(hook), writtenHash(backend, toIptables(hook.rule), [jump?.fingerprint ?? ""])]
    }),
  ]
}

/** What has to go from each table if it is to have no rule of ovl. */
function surplusOf(installed: InstalledTables, family: Family) {
  const wanted = wantedTables(NO_RULES, family, false)
  return [...installed]
    .map(([table, found]) => ({ table, ...compareTable(table, wanted[table], found, () => false) }))
    .filter(({ surplusJumps, surplusChains }) => surplusJumps.length + surplusChains.length > 0)
}

/** Returns false if there were none. */
function* removeAll(place: RulesPlace, family: Family): Steps<boolean> {
  const surplus = surplusOf(yield* place.read(family), family)
  for (const { table, surplusJumps, surplusChains } of surplus)
    yield* place.remove(family, table, surplusJumps, surplusChains)
  return surplus.length > 0
}

/** Returns false if there was none. */
function* removeUnusedUserChain(place: RulesPlace, family: Family): Steps<boolean> {
  const filter = (yield* place.read(family)).get("filter")
  if (!filter || !hasUnusedUserChain(filter)) return false
  yield* place.remove(family, "filter", [], [USER_CHAIN])
  return true
}
