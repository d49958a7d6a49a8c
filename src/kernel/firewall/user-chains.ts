/** Finds the administrator's chain OVL-USER, which stays behind when ovl's rules move to another back end's tables. */
import type { Steps } from "../../base/steps.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { NATIVE_TABLE_PREFIX, USER_CHAIN, type UserRulesReading } from "../../model/kernel/firewall.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { ownTables, PLACES, sharedTables } from "./backends.ts"
import type { InstalledTable, RulesPlace } from "./installed-rules.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * The name that the hints give to OVL-USER in the former tables. Jumps follow a renamed chain, so its rules apply until
 * ovl has moved, whereas an emptied chain would let packets pass meanwhile.
 */
const FORMER_USER_CHAIN = `FORMER-${USER_CHAIN}`

export interface UserChain {
  family: Family
  place: RulesPlace
  hasRules: boolean
  /** True if ovl's other chains are in the same tables as this chain. */
  isUsed: boolean
}

export function* userChains(): Steps<UserChain[]> {
  const found: UserChain[] = []
  for (const family of FAMILIES)
    for (const place of PLACES) {
      const chains = (yield* place.read(family)).get("filter")?.chains
      const rules = chains?.get(USER_CHAIN)
      if (chains && rules) found.push({ family, place, hasRules: rules.length > 0, isUsed: chains.size > 1 })
    }
  return found
}

export type ObsoleteChain = Pick<Problem, "message" | "hint">

/** Finds the renamed chains that no rule of ovl jumps to any more, each with the command that deletes it. */
export function* obsoleteUserChains(): Steps<ObsoleteChain[]> {
  const found: ObsoleteChain[] = []
  for (const family of FAMILIES)
    for (const place of PLACES) {
      const filter = (yield* place.read(family)).get("filter")
      if (!filter?.otherChains.has(FORMER_USER_CHAIN)) continue
      const isInEffect = filter.chains.size > 0 && !filter.chains.has(USER_CHAIN)
      if (isInEffect) continue
      const message = `the IPv${family} chain ${FORMER_USER_CHAIN} in ${place.name} no longer has any effect`
      const hint = `check that you have copied all your rules from there, then: ${deletionCommand(family, place, filter)}`
      found.push({ message, hint })
    }
  return found
}

/** Returns the command that deletes the renamed chain, or its whole table if that is ovl's and no longer used. */
function deletionCommand(family: Family, place: RulesPlace, filter: InstalledTable): string {
  if (place !== ownTables) {
    const program = variantOf(family, place)
    return `${program} -F ${FORMER_USER_CHAIN} && ${program} -X ${FORMER_USER_CHAIN}`
  }
  const table = nativeTableOf(family)
  return filter.chains.size > 0 ? `nft delete chain ${table} ${FORMER_USER_CHAIN}` : `nft delete table ${table}`
}

/** Reports the rules in OVL-USER and DOCKER-USER, and tells an edit of OVL-USER from a reload of the whole table. */
export class UserRulesReader {
  listener: (reading: UserRulesReading) => void = () => {}
  /** The handles of the table and of ovl's jump in INPUT. A flush removes the jump, and a restore changes the handles. */
  readonly #handles = new Map<Family, string>()

  /** `isMoving` means that ovl's rules are about to move into this table from the tables of another back end. */
  read(family: Family, filter: InstalledTable | undefined, isMoving: boolean): void {
    const handles = `${filter?.handle} ${filter?.jumps.find(({ chain }) => chain === "INPUT")?.id}`
    // iptables-legacy has no handles, and replaces the whole table for an edit as for a restore (IPT_SO_SET_REPLACE).
    const wasReloaded = !isMoving && (filter?.handle === undefined || handles !== this.#handles.get(family))
    this.#handles.set(family, handles)
    const fingerprints = filter?.chains.get(USER_CHAIN) ?? []
    this.listener({ family, fingerprints, wasReloaded, hasDockerFilters: filter?.hasDockerFilters === true })
  }
}

/** Builds the problem that the administrator's rules in `former` have no effect, since ovl's rules are in `used`. */
export function leftBehind(family: Family, former: RulesPlace, used: RulesPlace): Problem {
  const program = variantOf(family, former)
  const message = `your rules in ${USER_CHAIN} of ${program} have no effect: ovl's rules are in ${used.name}`
  const hint = `add them to ${USER_CHAIN} there, then: ${program} -F ${USER_CHAIN}`
  return newProblem("firewall_backend_mismatch", { message, hint })
}

/** Builds the problem that the administrator's rules keep ovl's rules in `former`, which `iptables` no longer uses. */
export function heldInFormer(family: Family, former: RulesPlace): Problem {
  const program = variantOf(family, former)
  const message = `${programOf(family)} was switched, but ovl's rules stay in ${program}, where your rules in ${USER_CHAIN} are still in effect`
  // iptables-restore adds all rules or none, and the chain is renamed only if it has added them.
  // Both back ends are read before the pipe, which would hide a failure to read them.
  const read = `table=$(${program}-save -t filter) && present=$(${programOf(family)} -S ${USER_CHAIN})`
  const rules = `${read} && printf '%s\\n' "$table" | grep -E '^([*]|-A ${USER_CHAIN} |COMMIT)' | grep -vxF -e "$present"`
  const copy = `${programOf(family)} -N ${USER_CHAIN}; ${rules} | ${programOf(family)}-restore -n`
  const hint = `copy the chains that your rules jump to, then: ${copy} && ${program} -E ${USER_CHAIN} ${FORMER_USER_CHAIN}`
  return newProblem("firewall_backend_mismatch", { message, hint })
}

/**
 * Builds the problem that the administrator's native rules keep ovl's rules in `ownTables`, where they cannot override
 * a DROP policy of iptables.
 */
export function heldBack(family: Family): Problem {
  const message = `the policy DROP of ${programOf(family)}' FORWARD applies to workloads: your rules in ${USER_CHAIN} keep ovl's in ${ownTables.name}`
  return newProblem("firewall_backend_mismatch", { message, hint: changeoverHint(family) })
}

export function changeoverHint(family: Family): string {
  const rename = `nft rename chain ${nativeTableOf(family)} ${USER_CHAIN} ${FORMER_USER_CHAIN}`
  return `to change over, add them to a chain ${USER_CHAIN} in ${programOf(family)}, then: ${rename}`
}

function nativeTableOf(family: Family): string {
  return `${family === 4 ? "ip" : "ip6"} ${NATIVE_TABLE_PREFIX}filter`
}

function variantOf(family: Family, place: RulesPlace): string {
  return `${programOf(family)}-${place === sharedTables ? "nft" : "legacy"}`
}

function programOf(family: Family): string {
  return family === 4 ? "iptables" : "ip6tables"
}
