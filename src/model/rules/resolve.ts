/** What a rule allows at present, as a function of the catalog. */
import type { Subnet } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { type Selectable, selectorOf, selects } from "../services/members.ts"
import { containsAny, formatSelector, parseSelector, type Selector } from "../services/selector.ts"
import type { MemberSettings, ServiceRecord } from "../services/service.ts"
import { REQUESTED, type Stage, STAGES } from "../services/stages.ts"
import type { RuleRecord } from "./rule.ts"
import { mergePorts, parseRulePort, type RulePort, type RuleSettings } from "./settings.ts"

export type RuleSide =
  /** Every address, also that of a broadcast or a multicast group. */
  | { kind: "any" }
  | { kind: "addresses"; subnet: Subnet }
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

/** Depends on the services of the network, and not on its endpoints. */
export function resolveRule(catalog: Catalog, rule: NetworkRule, stage = REQUESTED): ResolvedRule {
  const sideOf = (text: string) => resolveSide(catalog, rule.networkId, text, stage)
  const [from, to] = [sideOf(rule.from), sideOf(rule.to)]
  const ports = rule.ports.map(parseRulePort)
  const targets = to.service ? mergePorts(ports.flatMap(targetsIn(stage(to.service)))) : ports
  return { from: from.side, to: to.side, ports: targets }
}

/**
 * What the kernel allows: the nodes follow a change of a service one after the other, so the rule holds for all its
 * stages. Open connections to a former target stay.
 */
export function resolveForKernel(catalog: Catalog, rule: NetworkRule): ResolvedRule[] {
  const all = STAGES.map((stage) => resolveRule(catalog, rule, stage))
  const distinct = [...new Map(all.map((each) => [resolvedText(each), each])).values()]
  const { formerTargets = [] } = resolveSide(catalog, rule.networkId, rule.to, REQUESTED).service ?? {}
  const former = formerTargets.filter(({ protocol, port }) => hasPort(rule.ports.map(parseRulePort), protocol, port))
  const ports = mergePorts(former.map(({ protocol, target }) => ({ protocol, first: target, last: target })))
  return ports.length > 0 ? [...distinct, { ...all[0]!, ports, isForOpen: true }] : distinct
}

/** Equal for rules that allow the same. */
export function resolvedText({ from, to, ports, isForOpen }: ResolvedRule): string {
  const sides = [from, to].map((side) => [side.kind, formatSelector(side.kind === "endpoints" ? side.selector : side)])
  return JSON.stringify([sides, ports, isForOpen])
}

/** A service's name or address stands for its members. Its name wins over that of a workload. */
function resolveSide(catalog: Catalog, networkId: string, text: string, stage: Stage): Side {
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
  return side.kind === "any" || containsAny(side.subnet, [address])
}

/** Oldest first. */
export function sortedRules(rules: Iterable<RuleRecord>): RuleRecord[] {
  return [...rules].sort((a, b) => (`${a.created}${a.id}` < `${b.created}${b.id}` ? -1 : 1))
}
