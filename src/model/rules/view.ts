/** A rule as the API shows it, and the reasons why it allows nothing at present. */
import { shellWord } from "../../base/shell-word.ts"
import { nameHint } from "../../base/nearest.ts"
import { parseSubnet, subnetsOverlap } from "../addresses/ip.ts"
import { subnetTexts } from "../addresses/network-subnets.ts"
import { DNS_PORT } from "../dns/queries.ts"
import { aliasesOf } from "../endpoints/aliases.ts"
import type { ClusterState } from "../cluster-state.ts"
import { hasGateway, type NetworkRecord, recordsEgress } from "../networks/network.ts"
import { DEFAULT_DESTINATION, destinationsOf } from "../routing/settings.ts"
import { ruleEndpoints } from "./selection.ts"
import { hasGatewayApi } from "../networks/consul-mode.ts"
import { CONSUL_SELECTOR, DNS_PREFIX, isDnsSelector, OUTSIDE_SELECTOR, parseSelector } from "../services/selector.ts"
import { tenantField } from "../tenants/tenant.ts"
import { type ResolvedRule, resolveRule } from "./resolve.ts"
import type { RuleRecord, RuleView } from "./rule.ts"
import { selectorOfName, selectorsMatching } from "./dns-selector.ts"
import { resolveEgressRule } from "./egress.ts"
import { newProblem, type Problem } from "../problem.ts"
import { closedToOptions, enforcesRules } from "../networks/closed-to.ts"
import { isOpenMember, openPartOf, SHARED_RANGES, targetSelectors } from "./open-part.ts"

const OUTSIDE_HINT = "it needs a route to default or a --router, or as a destination --closed-egress"

export function ruleView(clusterState: ClusterState, { id, networkId, applied, ...rest }: RuleRecord): RuleView {
  const tenant = clusterState.networks.get(networkId)?.tenant
  return { id, network: clusterState.nameOf("networks", networkId), ...tenantField(tenant), ...rest }
}

/** Returns the reasons why a rule has no effect. The cluster state must have the endpoints of the rule's network. */
export function ruleWarnings(clusterState: ClusterState, rule: RuleRecord): Problem[] {
  const network = clusterState.networks.get(rule.networkId)
  if (!network) return []
  const what = `rule ${rule.id}`
  const isEgressRule = resolveEgressRule(clusterState, rule) !== null
  // On a network that neither closes nor records egress, an address outside its subnets is probably mistyped.
  const isForEgress = isEgressRule && (recordsEgress(network) || isDnsSelector(rule.to))
  const sides = new Set(isForEgress ? [rule.from] : [rule.from, rule.to])
  const unknown = [...sides].filter((text) => selectsNothing(clusterState, network, text))
  const warnings = unknown.map((text): Problem => {
    const message = `${what}: ${text} selects nothing on network ${network.name} at present`
    const asEgress = text === rule.to ? egressHint(network, text, isEgressRule) : null
    const hint =
      recordHint(clusterState, network, text) ??
      selectorHint(clusterState, network, text) + (asEgress ? `; ${asEgress}` : "")
    return newProblem("rule_selects_nothing", { message, hint })
  })
  if (!isForEgress && mixesFamilies(resolveRule(clusterState, rule))) {
    const message = `${what}: allows nothing, because one side is IPv4 and the other IPv6`
    warnings.push(newProblem("rule_selects_nothing", { message, hint: `ovl rule rm ${rule.id}` }))
  }
  if (isForEgress) return [...warnings, ...openEgressWarning(clusterState, network, rule)]
  // Closed egress needs a rule for a container's own name server, also if that server is on an open network.
  if (recordsEgress(network) && rule.ports.includes(`${DNS_PORT}/udp`)) return warnings
  const isOnlyEgress = isEgressRule && unknown.includes(rule.to) && !network.internal && !network.allowSpoof
  if (!network.closedTo) return [...warnings, ...openNetworkWarning(clusterState, network, rule, isOnlyEgress)]
  return [...warnings, ...(isOnlyEgress ? openEgressWarning : openTargetWarning)(clusterState, network, rule)]
}

/** Warns of each of these selectors of `--closed-to` that locks nothing. The cluster state must have the endpoints. */
export function emptyTargetWarnings(clusterState: ClusterState, network: NetworkRecord, texts: readonly string[]) {
  const isEmpty = (text: string) =>
    targetSelectors(clusterState, network.id, text).every(
      (each) => ruleEndpoints(clusterState, network.id, each).length === 0,
    )
  return texts.filter(isEmpty).map((text) => {
    const message = `network ${network.name}: --closed-to ${text} selects no workload at present`
    const hint = text.startsWith("label:")
      ? "a container's label is stored only once a rule, a service or --closed-to names its key, and never if it is its image's"
      : selectorHint(clusterState, network, text)
    return newProblem("target_missing", { message, hint })
  })
}

/** Warns of a rule to members that `--closed-to` leaves open. */
function openTargetWarning(clusterState: ClusterState, network: NetworkRecord, rule: RuleRecord): Problem[] {
  const { to } = resolveRule(clusterState, rule)
  const members = to.kind === "endpoints" ? ruleEndpoints(clusterState, network.id, to.selector) : []
  const open = openPartOf(clusterState, network)!
  if (members.length === 0 || !members.every((each) => isOpenMember(open, each))) return []
  const message = `rule ${rule.id}: has no effect while network ${network.name} is open to ${rule.to}`
  return [newProblem("network_open", { message, hint: closingHint(network, closedToOptions([rule.to])[0]!) })]
}

/** `isOnlyEgress` says that nothing across the network has the rule's destination, so `--closed` would not help. */
function openNetworkWarning(
  clusterState: ClusterState,
  network: NetworkRecord,
  rule: RuleRecord,
  isOnlyEgress: boolean,
): Problem[] {
  const { name, closed, closedEgress } = network
  if (closed) return []
  const { id, to } = rule
  const target = resolveRule(clusterState, rule).to.kind === "endpoints" ? to : undefined
  const aside = closedEgress && to === "any" ? ", and any opens no egress" : ""
  const message = `rule ${id}: has no effect while network ${name} is open${aside}`
  const hint = closedEgress
    ? "for egress, --to takes net:outside, an address or dns:NAME; rules between workloads need --closed or --closed-to"
    : closingHint(network, isOnlyEgress ? "--closed-egress" : "--closed", target)
  return [newProblem("network_open", { message, hint })]
}

function openEgressWarning(clusterState: ClusterState, network: NetworkRecord, { id, to }: RuleRecord): Problem[] {
  if (network.closedEgress || (enforcesRules(network) && !selectsNothing(clusterState, network, to))) return []
  const message = `rule ${id}: has no effect while the egress of network ${network.name} is open`
  const hint = (network.closed && recordHint(clusterState, network, to)) || closingHint(network, "--closed-egress")
  return [newProblem("egress_open", { message, hint })]
}

/** With a `target`, the hint also offers to lock only that selector. */
function closingHint({ name, allowSpoof }: NetworkRecord, option: string, target?: string): string {
  if (allowSpoof) return `${option} needs a network with a subnet, and without --allow-spoof`
  const update = `ovl network update ${name}`
  if (target === undefined) return `when all rules are there: ${update} ${option}`
  return `when all rules are there: \`${update} ${option}\`, or to lock only this target \`${update} ${closedToOptions([target])[0]}\``
}

/** Says how a destination that selects nothing on the network would apply to egress, or returns null. */
function egressHint({ internal, allowSpoof }: NetworkRecord, to: string, isEgressRule: boolean): string | null {
  if (internal || allowSpoof || to === OUTSIDE_SELECTOR) return null
  if (isEgressRule) return "an address outside the network counts with --closed-egress"
  if (["outside", "internet"].includes(to)) return `the internet is written ${OUTSIDE_SELECTOR}`
  const selector = to.includes(".") ? selectorOfName(to) : null
  return selector && `a name outside the cluster is written ${selector}`
}

/** Says what to write in place of a name that a record of `ovl name` covers, or returns null for other selectors. */
function recordHint(clusterState: ClusterState, { id }: NetworkRecord, text: string): string | null {
  const targets = new Map(Array.from(clusterState.partsOf("names", id), ({ name, to }) => [DNS_PREFIX + name, to]))
  const found = selectorsMatching(text.replace(DNS_PREFIX, ""))
    .map((each) => targets.get(each))
    .find(Boolean)
  return found ? `a rule names the target of a DNS record: write ${found.join(" or ")}` : null
}

function selectorHint(clusterState: ClusterState, network: NetworkRecord, text: string): string {
  if (text === OUTSIDE_SELECTOR) return OUTSIDE_HINT
  if (text === CONSUL_SELECTOR)
    return hasGateway(network)
      ? `ovl network update ${network.name} --consul read`
      : "--consul needs a network with a gateway"
  return nameHint(text, namesOn(clusterState, network), `ovl endpoint ls --network ${shellWord(network.name)}`)
}

function mixesFamilies({ from, to }: ResolvedRule): boolean {
  return from.kind === "addresses" && to.kind === "addresses" && from.subnet.family !== to.subnet.family
}

function selectsNothing(clusterState: ClusterState, network: NetworkRecord, text: string): boolean {
  const { id, subnets, routers } = network
  if (text === CONSUL_SELECTOR) return !hasGatewayApi(network)
  if (isDnsSelector(text)) return true
  if (text === OUTSIDE_SELECTOR)
    return !routers && ![...clusterState.routesOf(id)].some(({ to }) => to === DEFAULT_DESTINATION)
  const selector = parseSelector(text)
  if (selector.kind === "any" || (selector.kind === "name" && clusterState.serviceNamed(id, text))) return false
  if (selector.kind !== "addresses") return ruleEndpoints(clusterState, id, selector).length === 0
  // On a network with a router, any address may be behind that router.
  if (routers) return false
  const routed = [...clusterState.routesOf(id)].flatMap(destinationsOf)
  const ranges = [...subnetTexts(subnets), ...routed, ...SHARED_RANGES]
  return !ranges.some((range) => subnetsOverlap(parseSubnet(range), selector.subnet))
}

function namesOn(clusterState: ClusterState, { id }: NetworkRecord): string[] {
  const workloads = [...clusterState.endpointsOf(id)].flatMap((each) => [each.workload, ...aliasesOf(each)])
  return [...Array.from(clusterState.servicesOf(id), ({ name }) => name), ...workloads]
}
