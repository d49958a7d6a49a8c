/** Finds the firewall rule that drops or diverts a packet: in a trace of the real packet, or by reading the rules. */
import { VXLAN_PORT } from "../../base/limits.ts"
import { shellWord } from "../../base/shell-word.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { ruleName } from "../../model/diagnostics/drop-causes.ts"
import {
  acceptCommand,
  FIREWALLD_TABLE,
  acceptTrafficCommands,
  type ChainName,
  isIptablesChain,
  isOwnChain,
} from "../../model/diagnostics/rule-hints.ts"
import {
  afterTranslation,
  type FoundCause,
  namedPacket,
  packetText,
  type SoughtPacket,
} from "../../model/diagnostics/sought-packet.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { RuleVerdict } from "../../netlink/nft-trace.ts"
import { headersOf, type TracedHeaders } from "../../packets/traced-headers.ts"
import { LAST_CHAIN, PASSED_CHAIN } from "../firewall/forwarding-records.ts"
import { unansweredNeighbour } from "./device-causes.ts"
import { changesOf, type FollowedPacket, neighbourStopOf, type Stop, stopOf } from "./follow-packet.ts"
import { argumentsOf } from "./iptables-rules.ts"
import { Listings } from "./listings.ts"
import { type ChangingRule, type Dropper, type Listing, Ruleset } from "./nft-verdict.ts"
import { holderOf, type Passage } from "./passage.ts"
import { FIRST_CHAINS, SEARCH_TABLE } from "./search-trace.ts"

const CHANGE_VERBS = {
  untracked: "switches off connection tracking for",
  zone: "sets the conntrack zone of",
  mark: "sets the mark of",
  address: "changes an address of",
  snat: "translates the source of",
}

/** A cause that may be one of ovl's own rules. */
export interface RuleCause extends FoundCause {
  /** The name of ovl's own rule that drops the packet. */
  ownRule?: string
}

interface Step extends RuleVerdict {
  headers: TracedHeaders
}

/** Returns the verdicts about each traced copy of the packet, in their order. */
export function journeysOf(verdicts: readonly RuleVerdict[], packet: SoughtPacket): Step[][] {
  const journeys: Step[][] = []
  const current = new Map<number, Step[]>()
  for (const verdict of verdicts) {
    const headers = headersOf(verdict)
    if (headers === null) continue
    // The kernel uses an id again for a later packet, so each of the first chains begins a new journey.
    if (verdict.table.startsWith(SEARCH_TABLE) && FIRST_CHAINS.includes(verdict.chain)) {
      current.set(verdict.id, [])
      if (isSought(headers, packet)) journeys.push(current.get(verdict.id) ?? [])
    }
    current.get(verdict.id)?.push({ ...verdict, headers })
  }
  return journeys
}

function isSought(seen: TracedHeaders, packet: SoughtPacket): boolean {
  const { from, to, port = seen.port, sourcePort = seen.sourcePort } = packet
  const hasAddresses = seen.to === to && seen.from === (from ?? seen.from)
  return (
    hasAddresses &&
    seen.protocol === namedPacket(packet).protocol &&
    port === seen.port &&
    sourcePort === seen.sourcePort
  )
}

/** Returns the rule that has dropped a traced copy of the packet, or another program's rule that has translated it. */
export function tracedCause(passage: Passage, journeys: readonly Step[][]): RuleCause | null {
  for (const steps of journeys) {
    const translation = foreignTranslation(passage, steps)
    if (translation) return translation
    const drop = steps.find((step) => step.verdict === "drop" && !stopsProbe(step, passage.packet))
    if (!drop) continue
    const { to, from, port } = drop.headers
    const { packet } = passage
    const translated = packet.translated && (to === packet.to ? packet.translated : { to })
    const seen = { ...packet, to, from: packet.from && from, port: packet.port && port, translated }
    return dropCause(ruleName(drop), drop, seen)
  }
  return null
}

/**
 * Returns true if ovl has dropped its own probe, which had passed the host. The last chain also drops packets that
 * source NAT has missed, which is a cause.
 */
function stopsProbe(step: Step, { from }: SoughtPacket): boolean {
  const isTranslated = from !== null && step.headers.from !== from
  return isOwnChain(step) && (step.chain === PASSED_CHAIN || (step.chain === LAST_CHAIN && isTranslated))
}

/** Returns the rule that has dropped a bridged frame. Only the search's own tables begin the trace of such a frame. */
export function tracedFrameCause({ packet }: Passage, verdicts: readonly RuleVerdict[]): FoundCause | null {
  const marked = new Set(verdicts.filter(({ table }) => table.startsWith(SEARCH_TABLE)).map(({ id }) => id))
  const drop = verdicts.find(({ id, verdict }) => verdict === "drop" && marked.has(id))
  return drop ? dropCause(ruleName(drop), drop, packet) : null
}

function foreignTranslation({ packet, stack, way }: Passage, steps: readonly Step[]): FoundCause | null {
  if (packet.isReply) return null
  const wanted = afterTranslation(packet)
  for (const [at, { headers: after }] of steps.entries()) {
    const before = steps[at - 1]
    if (!before || (before.handle !== null && isOwnChain(before))) continue
    const { to, port, from } = before.headers
    const isElsewhere = after.to !== wanted.to || after.port !== (wanted.port ?? after.port)
    const isRedirected = (after.to !== to || after.port !== port) && isElsewhere
    // Masquerading does no harm to a forwarded packet, but peers know this host's own packets by their source.
    const isDisguised =
      after.from !== from && ((way === "output" && packet.from !== null) || !holderOf(stack, after.from))
    if (!isRedirected && !isDisguised) continue
    const change = isRedirected
      ? `to ${after.to}${after.port ? ` port ${after.port}` : ""}`
      : `to the source ${after.from}`
    if (before.handle !== null) return natCause(ruleName(before), before, packet, ` ${change}`)
    // Only the first packet of a connection meets the rule. The translation of a published port may be ovl's own.
    if (!packet.translated)
      return { text: `a NAT rule translates ${packetText(namedPacket(packet))} ${change}`, hint: "nft list ruleset" }
  }
  return null
}

/** The rulesets of a namespace. Each is read once, when it is first needed. */
export class Rulesets {
  readonly #listings: Listings
  readonly #rulesets = new Map<Listing, Ruleset>()

  constructor(netns: NamespacePath) {
    this.#listings = new Listings(netns)
  }

  /** Returns the rule that is certain to stop the packet. If it was traced through nf_tables, only iptables-legacy is read. */
  async causeOf(passage: Passage, wasTraced: boolean): Promise<RuleCause | null> {
    for (const { ruleset, program } of await this.#all(familyOf(passage.packet.to), wasTraced)) {
      const stop = stopOf(ruleset, followedOf(passage))
      if (stop) return stopCause(stop, program)
    }
    return null
  }

  /** Returns the cause. If that is ovl's own rule, it names another program's rule that has changed the packet before. */
  async behind(cause: RuleCause | null, passage: Passage): Promise<FoundCause | null> {
    if (cause === null) return null
    const { ownRule, ...found } = cause
    if (ownRule === undefined) return found
    // Many hosts that work set marks, so the other changes are the likelier causes.
    const change = await this.#changeOf(passage, ["untracked", "zone", "address", "mark"])
    return change
      ? { ...found, text: `${change.text}, and then ${ownRule} drops it`, hint: change.hint, removal: change.removal }
      : found
  }

  /** Returns another program's rule that keeps a packet which needs ovl's NAT from being tracked. */
  async untracked(passage: Passage): Promise<FoundCause | null> {
    const { packet } = passage
    const { to, port } = afterTranslation(packet)
    if (to === packet.to && port === packet.port) return null
    const change = await this.#changeOf(passage, ["untracked"])
    return change && { ...change, text: `${change.text}, so NAT does not translate it` }
  }

  /** Returns another program's source NAT that is certain to give the packet an address which the host does not have. */
  async strangeSource(passage: Passage): Promise<FoundCause | null> {
    const { packet, stack } = passage
    for (const { ruleset, program } of await this.#all(familyOf(packet.to))) {
      // Only the first source NAT that matches takes effect.
      const first = changesOf(ruleset, followedOf(passage)).find(({ kind }) => kind === "snat")
      if (!first?.source || !isCertainAndForeign(first) || holderOf(stack, first.source)) continue
      const { name, where } = listedRule(first, program)
      const change = ` to the source ${first.source}, which this host does not have`
      return { ...natCause(name, where, packet, change), mayBeHarmless: true }
    }
    return null
  }

  /** Returns the rule that drops ARP or neighbour discovery, if the packet's next hop does not answer. */
  async mutedNeighbour(passage: Passage): Promise<FoundCause | null> {
    const neighbour = unansweredNeighbour(passage)
    if (neighbour === null || passage.exit === null) return null
    const family = familyOf(neighbour)
    for (const { ruleset, program } of await this.#all(family)) {
      const stop = neighbourStopOf(ruleset, neighbour, passage.exit.name)
      if (!stop) continue
      const { name, where } = listedRule(stop, program)
      const what = family === 4 ? "ARP" : "neighbour discovery (ICMPv6)"
      const text = `${name} drops ${what} with ${neighbour} on ${passage.exit.name} (${firewallOf(where)})`
      return { text, hint: acceptNeighboursCommand(where, family), isInOtherTable: true }
    }
    return null
  }

  /** Returns the rule of another program that is certain to make one of the changes. The first kind is preferred. */
  async #changeOf(passage: Passage, kinds: readonly ChangingRule["kind"][]): Promise<FoundCause | null> {
    const { packet } = passage
    const changes = (await this.#all(familyOf(packet.to))).flatMap(({ ruleset, program }) =>
      changesOf(ruleset, followedOf(passage))
        .filter(isCertainAndForeign)
        .map((change) => ({ kind: change.kind, ...listedRule(change, program) })),
    )
    const [change] = kinds.flatMap((kind) => changes.filter((each) => each.kind === kind))
    if (!change) return null
    const { kind, name, where } = change
    const text = `${name} ${CHANGE_VERBS[kind]} ${packetText(namedPacket(packet))} (${firewallOf(where)})`
    return { text, ...foreignRule(where), isInOtherTable: true }
  }

  /** Returns the rulesets of the family, each with the name of the program that manages it. */
  async #all(family: Family, isLegacyOnly = false): Promise<{ ruleset: Ruleset; program: string }[]> {
    return (await this.#listings.of(family, isLegacyOnly)).flatMap(({ program, listing }) => {
      if (listing === null) return []
      const ruleset = this.#rulesets.getOrInsertComputed(listing, () => new Ruleset(listing))
      return { ruleset, program }
    })
  }
}

function followedOf({ packet, way, arrival, exit }: Passage): FollowedPacket {
  return { packet, way, arrival: arrival?.name ?? null, exit: exit?.name ?? null }
}

function isCertainAndForeign({ isCertain, chain }: ChangingRule): boolean {
  return isCertain && !isOwnChain({ ...chain, chain: chain.name })
}

/** Names a rule and its chain. `program` is the program that has listed the rule. */
export function listedRule({ chain, handle, text }: Dropper, program: string): { name: string; where: ChainName } {
  const where = { ...chain, chain: chain.name, handle, text, isLegacy: program.endsWith("-legacy") }
  const ofIptables = `${handle === null ? "the policy" : `rule ${handle}`} of chain ${chain.name} in table ${chain.table}`
  return { name: program === "nft" ? ruleName(where) : `${ofIptables} of ${program}`, where }
}

/** Describes the rule that stops a packet. `program` is the program that has listed the rule. */
export function stopCause(stop: Stop, program = "nft"): RuleCause {
  const { name, where } = listedRule(stop, program)
  return stop.isNat ? natCause(name, where, stop.packet, "") : dropCause(name, where, stop.packet)
}

function dropCause(rule: string, where: ChainName, packet: SoughtPacket): RuleCause {
  const hasUserChain = where.table === "ovl-filter" || (isIptablesChain(where) && where.table === "filter")
  // A trace and iptables name one rule differently, but its chain alike.
  const chain = `chain ${where.chain} of ${where.isLegacy ? "legacy " : ""}${where.family} ${where.table}`
  const cause = { ...describeDrop(rule, where, packet), rule: chain, isInOtherTable: !hasUserChain }
  return isOwnChain(where) ? { ...cause, ownRule: rule } : cause
}

function describeDrop(rule: string, where: ChainName, packet: SoughtPacket): FoundCause {
  const named = namedPacket(packet)
  const isOuter = [packet.port, packet.sourcePort].some((port) => port === VXLAN_PORT || port === TUNNEL_PORT)
  const text = `${rule} drops ${packetText(named)} (${firewallOf(where)})`
  // A rule that accepts the probe of a bridge would only hide the loss of users' frames.
  if (packet.bridgedTo) return { text, ...foreignRule(where) }
  if (where.table === FIREWALLD_TABLE) return { text, hint: "ovl doctor" }
  const isOwnGuard = isOwnChain(where) && !isIptablesChain(where) && where.table !== "ovl-filter"
  if (isOwnGuard) return { text, hint: "ovl doctor" }
  const { standsFor, translated } = packet
  // An accept in OVL-USER would open one of ovl's own guards.
  if (isOwnChain(where)) return { text, hint: isOuter ? "ovl doctor" : listCommand(where) }
  if (!standsFor) return { text, hint: acceptCommand(where, { ...named, isOuter }) }
  // Before destination NAT, only its port tells a connection to a published port.
  const isBeforeNat = standsFor === "ports" && translated?.to !== packet.to
  return {
    text,
    hint: isBeforeNat ? acceptCommand(where, { ...named, from: null }) : acceptTrafficCommands(where, standsFor),
  }
}

/** Returns the commands that let ARP or neighbour discovery pass the chain. */
function acceptNeighboursCommand(where: ChainName, version: Family): string {
  const { family, table, chain, isLegacy } = where
  if (table === FIREWALLD_TABLE || isOwnChain(where)) return "ovl doctor"
  if (isIptablesChain(where)) {
    const insert = `ip6tables${isLegacy ? "-legacy" : ""} -t ${table} -I ${shellWord(chain)} -p ipv6-icmp --icmpv6-type`
    return `${insert} neighbour-solicitation -j ACCEPT; ${insert} neighbour-advertisement -j ACCEPT`
  }
  const match =
    version === 4 ? "arp operation { request, reply }" : "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }"
  return `nft insert rule ${family} ${shellWord(table)} ${shellWord(chain)} ${shellWord(match)} accept`
}

function natCause(rule: string, where: ChainName, packet: SoughtPacket, change: string): FoundCause {
  const text = `${rule} translates ${packetText(namedPacket(packet))}${change} (NAT of ${firewallOf(where)})`
  return { text, ...foreignRule(where), rule, isInOtherTable: true }
}

/** Returns the commands that show and delete a rule. A policy and a rule of ovl are only shown. */
function foreignRule(where: ChainName): Pick<FoundCause, "hint" | "removal"> {
  const { family, table, chain, handle, isLegacy, text } = where
  const hint = listCommand(where)
  if (!handle || isOwnChain(where) || table === FIREWALLD_TABLE) return { hint }
  // A position would name another rule after any change of the chain, while a handle of nf_tables stays with its rule.
  const removal = text
    ? `${family}tables${isLegacy ? "-legacy" : ""} -t ${table} -D ${[chain, ...argumentsOf(text)].map(shellWord).join(" ")}`
    : `nft delete rule ${family} ${shellWord(table)} ${shellWord(chain)} handle ${handle}`
  return { hint, removal }
}

function listCommand(where: ChainName): string {
  const { family, table, chain, isLegacy } = where
  return isIptablesChain(where)
    ? `${family}tables${isLegacy ? "-legacy" : ""} -t ${table} -L ${shellWord(chain)} -n --line-numbers`
    : `nft --handle list chain ${family} ${shellWord(table)} ${shellWord(chain)}`
}

function firewallOf(where: ChainName): string {
  return isIptablesChain(where) ? "iptables" : "nftables"
}
