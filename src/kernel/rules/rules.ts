/**
 * The contents of the table `inet ovl_rules`: a set of addresses for each selector, and for each rule a line for requests
 * and one for replies. In the hook `forward` both have the member's address and port, and not those of a service. Pure.
 */
import { type Family, familyOf, formatSubnet } from "../../model/addresses/ip.ts"
import type { RulesChange, RulesState } from "../../model/rules/tables.ts"
import type { ResolvedRule, RuleSide } from "../../model/rules/resolve.ts"
import type { RulePort } from "../../model/rules/settings.ts"
import { formatSelector } from "../../model/services/selector.ts"
import { addressHex } from "../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  ctMark,
  daddr,
  dport,
  l4proto,
  memberOf,
  network,
  not,
  saddr,
  sport,
} from "../firewall/matches.ts"
import { goto, jump, type Match, type FirewallRule, rule } from "../firewall/rule.ts"
import { type Contents, setOf } from "../tables/contents.ts"
import { DIRECTIONS, type Direction, directionChains, epochChains, refusalChain } from "./connection-chains.ts"

const SET_NAME_READABLE_CHARS = 24
const SET_NAME_HASH_CHARS = 20

type Chains = [name: string, rules: FirewallRule[]][]

export function contentsOf(state: RulesState, epoch: number, refusal = refusalChain()): Contents {
  const { allowed, forward } = epochChains(epoch)
  return withSets(state, [...allowed, ...ruleChains(state, []), ...directionChains(), ...forward, refusal])
}

/** Only the parts that differ. `epoch` is used if the change is narrower. */
export function changedContents({ before, after, isNarrower }: RulesChange, epoch: number): [Contents, Contents] {
  const part = (state: RulesState, { groups }: RulesState, epoch: number) => {
    const ofEpoch = isNarrower ? Object.values(epochChains(epoch)).flat() : []
    return withSets(state, [...(state.groups === groups ? [] : ruleChains(state, groups)), ...ofEpoch])
  }
  // No epoch is 0.
  return [part(before, after, 0), part(after, before, epoch)]
}

function withSets({ families, selectors, addresses }: RulesState, chains: Chains): Contents {
  const contents = { chains: new Map(chains), sets: new Map(), elements: new Map() }
  const names = new Map<string, string>()
  const nameOf = (selector: string, family: Family) => names.getOrInsertComputed(selector, setName) + family
  for (const selector of selectors)
    for (const family of families) contents.sets.set(nameOf(selector, family), [`ipv${family}_addr`])
  for (const { selector, ip } of addresses) setOf(contents, nameOf(selector, familyOf(ip))).set(addressHex(ip), "")
  return contents
}

/** Without the family. A label may be longer than the kernel's names, and have any character. */
function setName(selector: string): string {
  const readable = selector.slice(0, SET_NAME_READABLE_CHARS).replace(/\W/g, "_")
  return `of_${readable}_${Bun.SHA256.hash(selector, "hex").slice(0, SET_NAME_HASH_CHARS)}_`
}

/** A chain for each group that has rules and is not in `unchanged`, and the chains that jump to all groups. */
function ruleChains({ families, groups }: RulesState, unchanged: RulesState["groups"]): Chains {
  const used = [...groups.keys()].filter((at) => groups[at]!.length > 0)
  return (["request", "reply"] as const).flatMap((direction): Chains => {
    const { rules: name } = DIRECTIONS[direction]
    const linesOf = (each: ResolvedRule) => families.flatMap((family) => lines(each, family, direction))
    const changed = used.filter((at) => groups[at] !== unchanged[at])
    return [
      ...changed.map((at): Chains[number] => [`${name}-${at}`, groups[at]!.flatMap(linesOf)]),
      [name, used.map((at) => rule([], jump(`${name}-${at}`)))],
    ]
  })
}

function lines({ from, to, ports, isForOpen }: ResolvedRule, family: Family, direction: Direction): FirewallRule[] {
  if ([from, to].some((side) => side.kind === "addresses" && side.subnet.family !== family)) return []
  const [source, destination] = direction === "request" ? [from, to] : [to, from]
  const addresses = [...sideMatches(source, "saddr", family), ...sideMatches(destination, "daddr", family)]
  const portMatches = ports.length > 0 ? ports.map((port) => [portMatch(port, family, direction)]) : [[]]
  const wasAllowed = isForOpen ? [not(ctMark(0))] : []
  // The port first: it is cheaper than a set.
  return portMatches.map((port) =>
    rule([network(family), ...port, ...wasAllowed, ...addresses], goto(DIRECTIONS[direction].allowed)),
  )
}

function sideMatches(side: RuleSide, field: "saddr" | "daddr", family: Family): Match[] {
  if (side.kind === "any") return []
  if (side.kind === "addresses") return [{ saddr, daddr }[field](formatSubnet(side.subnet))]
  return [memberOf(setName(formatSelector(side.selector)) + family, ADDRESS_FIELDS[field][family])]
}

function portMatch(port: RulePort, family: Family, direction: Direction): Match {
  if (port.protocol === "icmp") return l4proto(family === 4 ? "icmp" : "icmp6")
  return (direction === "request" ? dport : sport)(port.protocol, port.first, port.last)
}
