/** Writes, compares and removes ovl's chains on this host. `rules.ts` defines them, and `backends.ts` writes them. */
import { OvlError } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import {
  DOCKER_USER_CHAIN,
  CHAIN_PREFIX,
  type FirewallState,
  NATIVE_TABLE_PREFIX,
  TABLES,
  USER_CHAIN,
} from "../../model/kernel/firewall.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { SavedHostState } from "../saved-host-state.ts"
import { BackendChoice, legacyPlace, ownTables, PLACES, sharedTables } from "./backends.ts"
import { DOCKER_CHAIN, withHairpin } from "./hairpin.ts"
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
import {
  SOURCE_NAT_CHAIN,
  type WantedTable,
  wantedTables,
  DOCKER_ISOLATION_CHAIN,
  withDockerIsolation,
} from "./rules.ts"
import { heldBack, heldInFormer, leftBehind, type UserRulesReader } from "./user-chains.ts"
import type { Problem } from "../../model/problem.ts"

const NO_RULES: FirewallState = { vxlan: null, egress: null }

/**
 * Hashes the text that was written for a chain or a jump, together with the fingerprints that the rules had afterwards.
 */
function writtenHash({ isNative }: RulesBackend, text: string, fingerprints: readonly string[]): string {
  return `${Bun.hash(isNative ? `native ${text}` : text).toString(36)} ${fingerprintsHash(fingerprints)}`
}

function fingerprintsHash(fingerprints: readonly string[]): string {
  return Bun.hash(fingerprints.join()).toString(36)
}

interface FamilyRules {
  state: FirewallState
  family: Family
  /**
   * True if the maps of the table `inet ovl` translate the published ports that fit them, so those ports need no rule.
   */
  hasPortMap: boolean
}

/**
 * The result of writing one address family's rules: null if nothing differed, and otherwise whether source NAT was in
 * place before.
 */
type Applied = "source-nat" | "no-source-nat" | null

interface OtherPlaces {
  /** The tables of other back ends that still have rules of ovl. */
  former: RulesPlace[]
  /** The problems that the administrator's rules or policies in those back ends cause. */
  apart: Problem[]
}

export class HostRules {
  private readonly choice = new BackendChoice()
  /**
   * The only set of tables (of iptables-nft, iptables-legacy or ovl itself) that has rules of ovl, for each family
   * whose other tables have been searched.
   */
  private readonly onlyPlaces = new Map<Family, RulesPlace>()

  /** The problems for the administrator that the last search of the other back ends' tables found, for each family. */
  private readonly apart = new Map<Family, Problem[]>()

  /** True if the IPv4 rules were last compared or written without iptables. */
  isNative = false

  constructor(
    private readonly saved: SavedHostState,
    private readonly userRules?: UserRulesReader,
  ) {}

  get conflicts(): Problem[] {
    return [...this.apart.values()].flat()
  }

  /**
   * The inputs of `difference` other than its arguments and the nf_tables generation, for use as a cache key. It is
   * null if the result must not be cached.
   */
  get circumstances(): unknown[] | null {
    if (this.choice.isProvisional || FAMILIES.some(usesLegacy) || this.conflicts.length > 0) return null
    return [this.saved.read().ipv6Rules, ...FAMILIES.map(hasIptables)]
  }

  /** Returns a line for each difference from the wanted rules, and none if all are as written. Errors: no_iptables. */
  *difference(state: FirewallState, hasPortMap: boolean): Steps<string[]> {
    const lines: string[] = []
    for (const family of this.familiesOf(state)) {
      const backend = yield* this.backendFor({ state, family, hasPortMap })
      const { changes, installed } = yield* this.compare(backend, { state, family, hasPortMap })
      for (const { differences } of changes.values()) lines.push(...differences)
      const { former, apart } = yield* this.searchOtherPlaces(backend, family)
      // Rules that have stayed in the tables of another back end have not vanished, and are a problem of their own.
      if (apart.length === 0) this.userRules?.read(family, installed.get("filter"), former.length > 0)
      for (const { name } of former) lines.push(`surplus chains in ${name}`)
      // While the rules are still in the former tables, an earlier problem lasts until `apply` has moved them.
      if (former.length === 0 || apart.length > 0) this.apart.set(family, apart)
    }
    return lines
  }

  /** Writes the chains and jumps that differ. Errors: no_iptables, iptables_failed, firewall_refused. */
  *apply(state: FirewallState, hasPortMap: boolean): Steps<{ wrote: boolean; sourceNatWasMissing: boolean }> {
    const before: Applied[] = []
    for (const family of this.familiesOf(state)) before.push(yield* this.applyFamily({ state, family, hasPortMap }))
    const changed = before.filter((installed) => installed !== null)
    if (changed.length > 0 && wantsNoRules(state)) this.forget()
    return { wrote: changed.length > 0, sourceNatWasMissing: changed.includes("no-source-nat") }
  }

  /** Returns the installed jumps to the chain of published ports. Errors: no_iptables. */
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

  /** Lists ovl's chains and jumps as sorted lines. */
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

  /**
   * Returns the families to compare. IPv6 is included only if the egress bridge or an endpoint of the host has
   * an IPv6 address, if WireGuard clients or `docker_gwbridge` use IPv6, or if ovl has written IPv6 rules before.
   */
  private familiesOf(state: FirewallState): Family[] {
    const addresses = (state.hostMembers ?? []).flatMap((each) => each.addresses)
    const wantsIpv6 =
      state.wireguard?.ipv6 || state.gatewayBridge?.includes(6) || addresses.some((address) => address.includes(":"))
    return wantsIpv6 || state.egress?.ipv6 || this.saved.read().ipv6Rules ? [4, 6] : [4]
  }

  private *backendFor(rules: FamilyRules): Steps<RulesBackend> {
    this.requireLegacyProgram(rules.family)
    const wasLegacy = this.saved.read().legacyFamilies.includes(rules.family)
    const backend = yield* this.choice.choose(rules.family, () => probeText(rules), wasLegacy)
    if (rules.family === 4) this.isNative = backend.isNative
    return backend
  }

  /**
   * Throws if ovl has rules in iptables-legacy and that program is gone. The rules could no longer be changed, and
   * would go on dropping the packets of new nodes.
   */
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
    const wanted = wantedTables(state, family, hasDockerUser, hasPortMap)
    if (state.gatewayBridge?.includes(family) && installed.get("filter")?.otherChains.has(DOCKER_CHAIN))
      wanted.filter = withHairpin(wanted.filter, family)
    if (state.egress?.hasContainers && installed.get("filter")?.otherChains.has(DOCKER_ISOLATION_CHAIN))
      wanted.filter = withDockerIsolation(wanted.filter)
    const changes = new Map(
      TABLES.map((table) => {
        const isAsWritten = (ruleKey: string, text: string, fingerprints: readonly string[]) =>
          written[`${family} ${table} ${ruleKey}`] === writtenHash(backend, text, fingerprints)
        return [table, compareTable(table, wanted[table], installed.get(table) ?? emptyTable(), isAsWritten)]
      }),
    )
    return { installed, wanted, changes }
  }

  /**
   * Writes the rules of one family. After a change of back end it writes them to the new tables before it removes them
   * from the former tables, so that every packet passes them.
   */
  private *applyFamily(rules: FamilyRules): Steps<Applied> {
    const { family } = rules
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
        throw error
      }
      yield* this.cleanUp(backend, family, change)
    }
    const { former, apart } = yield* this.searchOtherPlaces(backend, family)
    for (const place of former) yield* this.leave(place, family)
    if (backend.place !== legacyPlace) this.forgetLegacy(family)
    this.apart.set(family, apart)
    if (!differs && former.length === 0) return null
    return hadSourceNat ? "source-nat" : "no-source-nat"
  }

  /** Returns true if ovl's source NAT rules are in place, and false if another program has changed or removed them. */
  private hasSourceNat(family: Family, nat: InstalledTable | undefined): boolean {
    const rules = nat?.chains.get(SOURCE_NAT_CHAIN)
    if (rules === undefined || !nat?.jumps.some(({ target }) => target === SOURCE_NAT_CHAIN)) return false
    const written = this.saved.read().rules[`${family} nat ${SOURCE_NAT_CHAIN}`]
    return written === undefined || written.endsWith(` ${fingerprintsHash(rules)}`)
  }

  /**
   * Searches the tables of the other back ends. iptables may have been switched, installed or removed, even while no
   * daemon ran.
   */
  private *searchOtherPlaces(backend: RulesBackend, family: Family): Steps<OtherPlaces> {
    const heldIn = this.choice.heldIn(family)
    if (heldIn && heldIn !== ownTables) return { former: [], apart: [heldInFormer(family, heldIn)] }
    if (this.onlyPlaces.get(family) === backend.place) return { former: [], apart: [] }
    this.onlyPlaces.delete(family)
    const former: RulesPlace[] = []
    const apart: Problem[] = []
    const isHeldBack = heldIn === ownTables
    for (const place of PLACES.filter((each) => each !== backend.place)) {
      const installed = yield* place.read(family)
      const filter = installed.get("filter")
      const isOwnLeftover = place === ownTables && filter !== undefined && hasUnusedUserChain(filter)
      if (isOwnLeftover || surplusOf(installed, family).length > 0) former.push(place)
      if (isHeldBack && filter?.dropsForwarded) apart.push(heldBack(family))
      // While the administrator also has native rules, the rules here are copies that prepare the switch to iptables,
      // and are no problem.
      if (!isHeldBack && filter?.chains.get(USER_CHAIN)?.length) apart.push(leftBehind(family, place, backend.place))
    }
    if (former.length + apart.length === 0 && backend.place !== ownTables) this.onlyPlaces.set(family, backend.place)
    return { former, apart }
  }

  private *leave(place: RulesPlace, family: Family): Steps<void> {
    yield* removeAll(place, family)
    if (place === ownTables) yield* removeUnusedUserChain(place, family)
    if (place === sharedTables) this.deleteCreated([family])
  }

  /**
   * Records that iptables-legacy has no rules of this family. It may have none without `leave`: after a write that
   * failed, or because the administrator has cleared its tables.
   */
  private forgetLegacy(family: Family): void {
    if (!this.saved.read().legacyFamilies.includes(family)) return
    this.saved.update((state) => {
      state.legacyFamilies = state.legacyFamilies.filter((each) => each !== family)
    })
  }

  /**
   * Deletes the jumps and chains that the new rules replace, and records the fingerprints of only the rules just
   * written. Other programs may have changed the remaining rules while iptables ran.
   */
  private *cleanUp(backend: RulesBackend, family: Family, { wanted, changes }: FamilyChange): Steps<void> {
    const { place } = backend
    let installed = yield* place.read(family)
    for (const [table, change] of changes) {
      const { jumps, chains } = installed.get(table) ?? emptyTable()
      // Jumps are looked up again: if the table was recreated, a jump's id now belongs to another rule.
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

  /**
   * Records what the coming write creates, for later removal. iptables-nft creates tables and standard chains with
   * their first rule, and never deletes them.
   */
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

  /**
   * Deletes the unused tables and chains that ovl created, and clears the saved firewall state. Call it when no rule is
   * left.
   */
  private forget(): void {
    this.apart.clear()
    this.deleteCreated(FAMILIES)
    const { tables, chains, rules, ipv6Rules, legacyFamilies } = this.saved.read()
    if ([tables, chains, Object.keys(rules), legacyFamilies].every(({ length }) => length === 0) && !ipv6Rules) return
    const nothing = { tables: [], chains: [], rules: {}, ipv6Rules: false, legacyFamilies: [] }
    this.saved.update((state) => Object.assign(state, nothing))
  }
}

function wantsNoRules({ egress, tunnel, hostMembers, wireguard, gatewayBridge }: FirewallState): boolean {
  return egress === null && !tunnel && !hostMembers?.length && !wireguard && !gatewayBridge
}

/** Returns the input of iptables for a host without rules. */
function probeText({ state, family, hasPortMap }: FamilyRules): string {
  return restoreText(wantedTables(state, family, false, hasPortMap))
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

/** Returns the jumps and chains to delete from each table so that no rule of ovl remains. */
function surplusOf(installed: InstalledTables, family: Family) {
  const wanted = wantedTables(NO_RULES, family, false)
  return [...installed]
    .map(([table, found]) => ({ table, ...compareTable(table, wanted[table], found, () => false) }))
    .filter(({ surplusJumps, surplusChains }) => surplusJumps.length + surplusChains.length > 0)
}

/** Removes ovl's jumps and chains from these tables. Returns false if there were none. */
function* removeAll(place: RulesPlace, family: Family): Steps<boolean> {
  const surplus = surplusOf(yield* place.read(family), family)
  for (const { table, surplusJumps, surplusChains } of surplus)
    yield* place.remove(family, table, surplusJumps, surplusChains)
  return surplus.length > 0
}

/** Removes the chain OVL-USER if it is empty and unreferenced. Returns whether it removed the chain. */
function* removeUnusedUserChain(place: RulesPlace, family: Family): Steps<boolean> {
  const filter = (yield* place.read(family)).get("filter")
  if (!filter || !hasUnusedUserChain(filter)) return false
  yield* place.remove(family, "filter", [], [USER_CHAIN])
  return true
}
