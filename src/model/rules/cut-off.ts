/** Finds the clients of a service that the rules of its closed network no longer admit after a change. */
import { bareIp } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { foldName } from "../names.ts"
import type { Problem } from "../node.ts"
import { selectedEndpoints, selectEndpoints } from "../services/members.ts"
import { isNameSelector } from "../services/selector.ts"
import type { ServiceRecord } from "../services/service.ts"
import { findPort, formatServicePort, type ServicePort } from "../services/settings.ts"
import type { Stage } from "../services/stages.ts"
import { allows, type ConnectionEnd, resolveRule, type RuleSide, sortedRules } from "./resolve.ts"
import type { RulesByTarget } from "./rules-by-target.ts"
import { describeRule, parseRulePort, ruleAddCommand, ruleSettings } from "./settings.ts"

const WARNINGS_MAX = 10

/** For a closed network: a warning for each rule that has admitted a client. The catalog must have its endpoints. */
export function cutOffWarnings(
  catalog: Catalog,
  before: ServiceRecord,
  after: ServiceRecord,
  all: RulesByTarget,
): Problem[] {
  const network = catalog.networks.get(after.networkId)
  const reach = ({ select, ports }: ServiceRecord) => `${select} ${ports.map(formatServicePort)}`
  if (!network || reach(before) === reach(after)) return []
  const membersIn = (version: ServiceRecord) => selectedEndpoints(catalog, version, stageOf(version))
  if (membersIn(before).length === 0) return []
  const rules = all.reaching(after, [...membersIn(before), ...membersIn(after)])
  const under = (version: ServiceRecord) => ({
    resolved: rules.map((rule) => resolveRule(catalog, rule, stageOf(version))),
    members: membersIn(version).map(endOf),
  })
  const [former, present] = [under(before), under(after)]
  const warnings = rules.values().flatMap((rule, at) => {
    const resolved = former.resolved[at]!
    const from = clientOf(catalog, network.id, resolved.from)
    if (!from) return []
    const used = before.ports.filter(({ protocol, target: port }) =>
      former.members.some((to) => allows(resolved, { from, to, protocol, port })),
    )
    const lost = used
      .flatMap((port) => successorOf(port, before, after) ?? [])
      .filter(({ protocol, target: port }) =>
        present.members.some((to) => !present.resolved.some((each) => allows(each, { from, to, protocol, port }))),
      )
    if (lost.length === 0) return []
    const ports = lost.map(({ port, protocol }) => `${port}/${protocol}`)
    const missing = ruleSettings({
      from: rule.from,
      to: isNameSelector(after.name) ? after.name : after.vips[0]!,
      ports,
    })
    const why = `network ${network.name} is closed, and its rule ${rule.id} (${describeRule(rule)}) no longer applies`
    const message = `service ${after.name}: ${rule.from} is cut off: ${why}`
    return [
      { code: "service_cut_off", message, hint: ruleAddCommand(network.name, missing), level: "warning" } as const,
    ]
  })
  return warnings.take(WARNINGS_MAX).toArray()
}

/** For a new service: the ports at which rules admit clients to the workloads whose name it takes, and which it lacks. */
export function missingPortWarnings(catalog: Catalog, service: ServiceRecord, rules: RulesByTarget): Problem[] {
  const [name, network] = [foldName(service.name), catalog.nameOf("networks", service.networkId)]
  if (selectEndpoints(catalog, service.networkId, { kind: "name", name }).length === 0) return []
  const toName = sortedRules(rules.naming(name))
  const warnings = toName.values().flatMap((rule): Problem[] => {
    const single = rule.ports.flatMap(singlePortOf).filter((port) => !findPort(service, port))
    if (single.length === 0) return []
    const missing = single.map((port) => formatServicePort({ ...port, target: port.port }))
    const all = [...service.ports.map(formatServicePort), ...missing]
    const why = `rule ${rule.id} allows ${missing.join(", ")}, but the name now leads to the service, which lacks that`
    const message = `service ${service.name}: ${rule.from} is cut off: ${why}`
    const hint = `ovl service update ${service.name}.${network} --port ${all.join(",")}`
    return [{ code: "service_cut_off", message, hint, level: "warning" }]
  })
  return warnings.take(WARNINGS_MAX).toArray()
}

function stageOf(version: ServiceRecord): Stage {
  return (service) => (service.id === version.id ? version : service)
}

function singlePortOf(text: string): Pick<ServicePort, "port" | "protocol">[] {
  const range = parseRulePort(text)
  return range.protocol !== "icmp" && range.first === range.last
    ? [{ port: range.first, protocol: range.protocol }]
    : []
}

/** A port that is gone was replaced by a new one, if there is any. */
function successorOf(port: ServicePort, before: ServiceRecord, after: ServiceRecord): ServicePort | undefined {
  return findPort(after, port) ?? after.ports.find((each) => each.protocol === port.protocol && !findPort(before, each))
}

/** Stands for any client of `net:outside` (RFC 5737). */
const OUTSIDE_CLIENT = "192.0.2.255"

/** One stands for all that the side selects. */
function clientOf(catalog: Catalog, networkId: string, side: RuleSide): ConnectionEnd | undefined {
  // Only another rule from `any` replaces one.
  if (side.kind === "any") return { address: "0.0.0.0" }
  if (side.kind === "outside") return { address: OUTSIDE_CLIENT }
  const [endpoint] = selectEndpoints(catalog, networkId, side.kind === "endpoints" ? side.selector : side)
  return endpoint && endOf(endpoint)
}

function endOf(endpoint: EndpointRecord): ConnectionEnd {
  return { endpoint, address: bareIp(addressesOf(endpoint)[0]!) }
}
