/** What a rule allows at present, as a function of the catalog. */
import type { Subnet } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { type Selectable, selectorOf, selects } from "../services/members.ts"
import { containsAny, parseSelector, type Selector } from "../services/selector.ts"
import type { ServiceRecord } from "../services/service.ts"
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
}

/** Depends on the services of the network, and not on its endpoints. */
export function resolveRule(catalog: Catalog, rule: RuleSettings & { networkId: string }): ResolvedRule {
  const [from, to] = [resolveSide(catalog, rule.networkId, rule.from), resolveSide(catalog, rule.networkId, rule.to)]
  const ports = rule.ports.map(parseRulePort)
  const { service } = to
  return { from: from.side, to: to.side, ports: service ? mergePorts(ports.flatMap(targetsIn(service))) : ports }
}

/** A service's name or address stands for its members. Its name wins over that of a workload. */
function resolveSide(catalog: Catalog, networkId: string, text: string): { side: RuleSide; service?: ServiceRecord } {
  const selector = parseSelector(text)
  if (selector.kind === "any") return { side: selector }
  const service =
    selector.kind === "addresses"
      ? [...catalog.servicesOf(networkId)].find(({ vips }) => vips.includes(text))
      : selector.kind === "name" && catalog.serviceNamed(networkId, selector.name)
  if (service) return { side: { kind: "endpoints", selector: selectorOf(catalog, service) }, service }
  return { side: selector.kind === "addresses" ? selector : { kind: "endpoints", selector } }
}

/** Replaces each port of the service by its target. Other ports stay, for connections to a member's own address. */
function targetsIn({ ports }: ServiceRecord): (range: RulePort) => RulePort[] {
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
  const hasPort = (each: RulePort) =>
    each.protocol === protocol && (each.protocol === "icmp" || (each.first <= port && port <= each.last))
  return (rule.ports.length === 0 || rule.ports.some(hasPort)) && includes(rule.from, from) && includes(rule.to, to)
}

function includes(side: RuleSide, { address, endpoint }: ConnectionEnd): boolean {
  if (side.kind === "endpoints") return endpoint !== undefined && selects(side.selector, endpoint)
  return side.kind === "any" || containsAny(side.subnet, [address])
}

/** Oldest first. */
export function sortedRules(rules: Iterable<RuleRecord>): RuleRecord[] {
  return [...rules].sort((a, b) => (`${a.created}${a.id}` < `${b.created}${b.id}` ? -1 : 1))
}
