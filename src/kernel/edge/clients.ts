/**
 * Builds the chains and elements of single workloads in the table `inet ovl-edge`, without I/O. A chain is named by a
 * digest of its rules, so workloads with the same rules share it, and it never changes.
 */
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import type { EdgeClient, EdgeRule, EdgeSource } from "../../model/kernel/edge.ts"
import { jumpValue, type MapElements } from "../../netlink/nft-elements.ts"
import { deviceNameBytes, type Field, tagField } from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { ctState, memberOf, network, originalDaddr } from "../firewall/matches.ts"
import { type FirewallRule, goto, jump, RETURN, rule, sequence, update } from "../firewall/rule.ts"
import { portTests } from "../rules/rules.ts"
import { setOf } from "../tables/contents.ts"
import { CHAINS, learntSet, policiesMap, sourcesSet } from "./table.ts"

const DIGEST_CHARS = 20
export const TAG_CHARS = 16
const COMMENT_CHARS = 100
const UNDIVIDED_RULES_MAX = 64
const IS_TRACKED = ctState("NEW", "ESTABLISHED", "RELATED")

/** A workload with the kernel objects that follow from it. */
export interface CompiledClient {
  sources: readonly EdgeSource[]
  /** The chain that judges the workload's connections, or null if all its packets are dropped. */
  policy: string | null
  /** The builders of the workload's chains by name. A chain comes after those that it jumps to. */
  chains: Map<string, () => FirewallRule[]>
  /** The workload's addresses that lead to `policy`, in hexadecimal. */
  addresses: string[]
  /** The tags of the workload's `dns:` selectors, by selector. */
  tags: Map<string, string>
}

/** Returns true for the name of a chain, set or map whose contents follow from the workloads. */
export function isOfClients(name: string): boolean {
  return /^(policy-|rules-|sources\d|policies\d)/.test(name)
}

/**
 * Returns a selector's tag in hexadecimal. Learnt addresses outlast rules and daemons, so a tag cannot depend on other
 * selectors, as the next free number would. It has 64 bits instead.
 */
function tagOf(selector: string): string {
  return digestOf([selector]).slice(0, TAG_CHARS)
}

export function familyOfHex(address: string): Family {
  return address.length === 8 ? 4 : 6
}

const tagEntries = new WeakMap<{ selector: string }, [selector: string, tag: string]>()

function tagEntry({ selector }: { selector: string }): [string, string] {
  return [selector, tagOf(selector)]
}

export function compileClient({ sources, rules }: EdgeClient): CompiledClient {
  // A link-local address gets no policy, because workloads on different bridges may have the same one.
  const routable = sources.filter(({ address }) => !address.startsWith("fe80:"))
  const addresses = routable.map(({ address }) => addressHex(address))
  if (rules === "drop") return { sources, policy: null, chains: new Map(), addresses: [], tags: new Map() }
  if (rules === "record")
    return { sources: routable, policy: CHAINS.recorded, chains: new Map(), addresses, tags: new Map() }
  const tags = new Map(
    rules.flatMap(({ to }) => (to.kind === "name" ? [tagEntries.getOrInsertComputed(to, tagEntry)] : [])),
  )
  return { sources, ...policyChains(rules), addresses, tags }
}

export function elementsOf(clients: Iterable<CompiledClient>): MapElements {
  const contents = { elements: new Map() }
  for (const { sources, policy, addresses } of clients) {
    for (const { bridge, address } of sources)
      setOf(contents, sourcesSet(familyOf(address))).set(deviceNameBytes(bridge).toHex() + addressHex(address), "")
    if (policy === null) continue
    for (const address of addresses) setOf(contents, policiesMap(familyOfHex(address))).set(address, jumpValue(policy))
  }
  return contents.elements
}

/** Builds a chain for each group of rules, and the chain that jumps to them. Rules for addresses come first. */
function policyChains(rules: readonly EdgeRule[]): Pick<CompiledClient, "policy" | "chains"> {
  const chains: CompiledClient["chains"] = new Map()
  const addGroups = (some: readonly EdgeRule[]) =>
    groupsOf(some).map((group) => {
      const name = `rules-${digestOf(group.map(digestOfRule))}`
      chains.set(name, () => groupLines(group))
      return name
    })
  const toAddresses = addGroups(rules.filter(({ to }) => to.kind === "addresses"))
  const toOutside = addGroups(rules.filter(({ to }) => to.kind !== "addresses"))
  const targets = [CHAINS.recall, ...toAddresses, ...(toOutside.length > 0 ? [CHAINS.onlyOutside] : []), ...toOutside]
  const policy = `policy-${digestOf(targets)}`
  chains.set(policy, () => [...targets.map((name) => rule([], jump(name))), rule([], goto(CHAINS.refused))])
  return { policy, chains }
}

/** Divides rules by their group. A large group is divided further, so that a change of one rule rewrites only a part. */
function groupsOf(rules: readonly EdgeRule[]): EdgeRule[][] {
  return [...Map.groupBy(rules, ({ group }) => group).values()].flatMap((group) =>
    group.length > UNDIVIDED_RULES_MAX ? [...Map.groupBy(group, (each) => digestOfRule(each)[0]).values()] : [group],
  )
}

const ruleDigests = new WeakMap<EdgeRule, string>()

function digestOfRule(each: EdgeRule): string {
  return ruleDigests.getOrInsertComputed(each, ({ to, ports }) => digestOf([JSON.stringify([to, ports])]))
}

function digestOf(texts: readonly string[]): string {
  return Bun.SHA256.hash(texts.join(), "hex").slice(0, DIGEST_CHARS)
}

function groupLines(group: readonly EdgeRule[]): FirewallRule[] {
  const { to } = group[0]!
  const except = to.kind === "addresses" ? [] : to.except
  return [...except.map((subnet) => rule([originalDaddr(subnet)], RETURN)), ...group.flatMap(linesOf)]
}

function linesOf({ to, ports }: EdgeRule): FirewallRule[] {
  const families = to.kind === "addresses" ? [familyOf(to.subnet)] : FAMILIES
  return families.flatMap((family) => {
    const { matches, action, comment } = destinationLine(to, family)
    return portTests({ ports }).map((test) => {
      const { first, last } = test(family, "connection")
      return rule([network(family), ...first, ...matches, ...last], action, comment)
    })
  })
}

/** Builds a rule's line without its ports. An untracked packet matches no such line. */
function destinationLine(to: EdgeRule["to"], family: Family): FirewallRule {
  const allow = goto(CHAINS.remember)
  if (to.kind === "addresses") return rule([originalDaddr(to.subnet)], allow, `to ${to.subnet}`)
  if (to.kind === "outside") return rule([IS_TRACKED], allow, "to net:outside")
  const tag = Buffer.from(tagOf(to.selector), "hex")
  const halves = [tag.readUInt32LE(0), tag.readUInt32LE(4)].map(tagField)
  const key: Field[] = [{ ct: `saddr${family}` }, ...halves, { ct: `daddr${family}` }]
  const set = learntSet(family)
  return rule([memberOf(set, ...key)], sequence(update(set, key), allow), `to ${to.selector.slice(0, COMMENT_CHARS)}`)
}
