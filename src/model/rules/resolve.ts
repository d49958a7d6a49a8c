/** What a rule allows at present, as a function of the catalog. */
import { compareTexts } from "../../base/sort.ts"
import { parseSubnet, type Subnet } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { type Selectable, selectorOf, selects } from "../services/members.ts"
import { containsAny, formatSelector, OUTSIDE_SELECTOR, parseSelector, type Selector } from "../services/selector.ts"
import type { MemberSettings, ServiceRecord } from "../services/service.ts"
import { REQUESTED, type Stage, STAGES } from "../services/stages.ts"
import { publicNodeAddresses, subnetsNotOutside } from "./outside.ts"
import type { RuleRecord } from "./rule.ts"
import { mergePorts, parseRulePort, type RulePort, type RuleSettings } from "./settings.ts"

export type RuleSide =
  /** Every address, also that of a broadcast or a multicast group. */
  | { kind: "any" }
  | { kind: "addresses"; subnet: Subnet }
  /** Every address but those of these subnets and of the nodes. */
  | { kind: "outside"; except: readonly string[]; nodes: ReadonlySet<string> }
  /** All addresses of the endpoints that `selectEndpoints` returns, whatever their health. */
  | { kind: "endpoints"; selector: Selector }

/** Applies to a connection after the address of a service has been translated. */
export interface ResolvedRule {
  from: RuleSide
  to: RuleSide
  /** Empty: every protocol and port. */
  ports: RulePort[]
  /** It only keeps connections that a rule has allowed before. */
  isForOpen?: true
}

type NetworkRule = RuleSettings & { networkId: string }
type Side = { side: RuleSide; service?: ServiceRecord }

const parsed = new WeakMap<RuleSettings, RulePort[]>()

/** Kept with the rule: parsing is most of the work of resolving one with many ranges. Do not change the result. */
export function parsedPorts(rule: RuleSettings): RulePort[] {
  return parsed.getOrInsertComputed(rule, ({ ports }) => ports.map(parseRulePort))
}

export function hasParsedPorts(rule: RuleSettings): boolean {
  return parsed.has(rule)
}

/** Depends on the services and routes of the network and on the nodes, and not on its endpoints. */
export function resolveRule(catalog: Catalog, rule: NetworkRule, stage = REQUESTED): ResolvedRule {
  const sideOf = (text: string) => resolveSide(catalog, rule.networkId, text, stage)
  const [from, to] = [sideOf(rule.from), sideOf(rule.to)]
  const ports = parsedPorts(rule)
  const targets = to.service ? mergePorts(ports.flatMap(targetsIn(stage(to.service)))) : ports
  return { from: from.side, to: to.side, ports: targets }
}

/**
 * What the kernel allows: the nodes follow a change of a service one after the other, so the rule holds for all its
 * stages. Open connections to a former target stay.
 */
export function resolveForKernel(catalog: Catalog, rule: NetworkRule): ResolvedRule[] {
  if (!servicesTextOf(catalog, rule.networkId, rule.from) && !servicesTextOf(catalog, rule.networkId, rule.to))
    return [resolveRule(catalog, rule)]
  const all = STAGES.map((stage) => resolveRule(catalog, rule, stage))
  const distinct = [...new Map(all.map((each) => [resolvedText(each), each])).values()]
  const { formerTargets = [] } = resolveSide(catalog, rule.networkId, rule.to, REQUESTED).service ?? {}
  const former = formerTargets.filter(({ protocol, port }) => hasPort(parsedPorts(rule), protocol, port))
  const ports = mergePorts(former.map(({ protocol, target }) => ({ protocol, first: target, last: target })))
  return ports.length > 0 ? [...distinct, { ...all[0]!, ports, isForOpen: true }] : distinct
}

/** All that `resolveForKernel` takes from services for one side of a rule. Empty if the side is no service. */
export function servicesTextOf(catalog: Catalog, networkId: string, side: string): string {
  const { service } = resolveSide(catalog, networkId, side, REQUESTED)
  if (!service) return ""
  const stages = STAGES.map((stage) => [formatSelector(selectorOf(catalog, service, stage)), stage(service).ports])
  return JSON.stringify([stages, service.formerTargets])
}

/** Equal for rules that allow the same. */
function resolvedText({ from, to, ports, isForOpen }: ResolvedRule): string {
  return JSON.stringify([[from, to].map((side) => [side.kind, sideText(side)]), ports, isForOpen])
}

export function sideText(side: RuleSide): string {
  if (side.kind === "outside") return OUTSIDE_SELECTOR
  return formatSelector(side.kind === "endpoints" ? side.selector : side)
}

/** A service's name or address stands for its members. Its name wins over that of a workload. */
function resolveSide(catalog: Catalog, networkId: string, text: string, stage: Stage): Side {
  if (text === OUTSIDE_SELECTOR) {
    const except = subnetsNotOutside(catalog, networkId)
    return { side: { kind: "outside", except, nodes: publicNodeAddresses(catalog) } }
  }
  const selector = parseSelector(text)
  if (selector.kind === "any") return { side: selector }
  const service =
    selector.kind === "addresses"
      ? catalog.serviceAt(networkId, text)
      : selector.kind === "name" && catalog.serviceNamed(networkId, selector.name)
  if (service) return { side: { kind: "endpoints", selector: selectorOf(catalog, service, stage) }, service }
  return { side: selector.kind === "addresses" ? selector : { kind: "endpoints", selector } }
}

/** Replaces each port of the service by its target. Other ports stay, for connections to a member's own address. */
function targetsIn({ ports }: MemberSettings): (range: RulePort) => RulePort[] {
  return (range) => {
    if (range.protocol === "icmp") return [range]
    const { protocol, last } = range
    const inside = ports.filter((each) => each.protocol === protocol && each.port >= range.first && each.port <= last)
    const ranges: { first: number; last: number }[] = []
    let { first } = range
    for (const { port, target } of inside.sort((a, b) => a.port - b.port)) {
      ranges.push({ first, last: port - 1 }, { first: target, last: target })
      first = port + 1
    }
    ranges.push({ first, last })
    return ranges.filter((each) => each.first <= each.last).map((each) => ({ protocol, ...each }))
  }
}

/** One end of a connection. `endpoint` is left out for an address that is no member's. */
export interface ConnectionEnd {
  /** Canonical, without prefix length. */
  address: string
  endpoint?: Selectable | undefined
}

/** For a service, `to` is the member and `port` the target. ICMP has no port. */
export interface Connection {
  from: ConnectionEnd
  to: ConnectionEnd
  protocol: RulePort["protocol"]
  port?: number | undefined
}

export function allows(rule: ResolvedRule, { from, to, protocol, port = 0 }: Connection): boolean {
  const isAllowedPort = rule.ports.length === 0 || hasPort(rule.ports, protocol, port)
  return isAllowedPort && includes(rule.from, from) && includes(rule.to, to)
}

function hasPort(ports: readonly RulePort[], protocol: RulePort["protocol"], port: number): boolean {
  return ports.some(
    (each) => each.protocol === protocol && (each.protocol === "icmp" || (each.first <= port && port <= each.last)),
  )
}

function includes(side: RuleSide, { address, endpoint }: ConnectionEnd): boolean {
  if (side.kind === "endpoints") return endpoint !== undefined && selects(side.selector, endpoint)
  if (side.kind === "outside")
    return !side.nodes.has(address) && !side.except.some((subnet) => containsAny(parseSubnet(subnet), [address]))
  return side.kind === "any" || containsAny(side.subnet, [address])
}

/** Oldest first. */
export function sortedRules(rules: Iterable<RuleRecord>): RuleRecord[] {
  return [...rules].sort((a, b) => compareTexts(a.created, b.created) || compareTexts(a.id, b.id))
}
