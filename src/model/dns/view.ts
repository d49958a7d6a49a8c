/** The view of a name, and the warnings about a name that cannot work as its author expects. */
import { familyOf, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import { hasFamily, subnetOfAddress } from "../addresses/network-subnets.ts"
import type { ClusterState } from "../cluster-state.ts"
import { isWireguardClient } from "../endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { tenantField } from "../name-rule.ts"
import { namesOfNetwork, type NetworkRecord } from "../networks/network.ts"
import { destinationsOf } from "../routing/settings.ts"
import { selectorsMatching } from "../rules/dns-selector.ts"
import { hasPort, parseRulePort } from "../rules/settings.ts"
import { DNS_PORT } from "./queries.ts"
import type { NameRecord, NameSettings, NameView } from "./name.ts"
import { selectedEndpoints, selectEndpoints } from "../services/members.ts"
import { isOutside, outsideOf } from "../rules/outside.ts"
import { CONSUL_SELECTOR, isDnsSelector, OUTSIDE_SELECTOR, parseSelector } from "../services/selector.ts"
import { newProblem, type Problem, type WarningCode } from "../problem.ts"
import { lockedEnds } from "../rules/open-part.ts"

export function nameView(clusterState: ClusterState, { networkId, ...record }: NameRecord): NameView {
  const network = clusterState.get("networks", networkId)
  const addresses = record.to?.flatMap((each) => (parseIp(each) ? each : addressesNamed(clusterState, network, each)))
  const current = addresses && { addresses: [...new Set(addresses)] }
  return { ...record, network: network.name, ...tenantField(network.tenant), ...current }
}

/** Returns the addresses of the network's service, workload or alias with this name, whatever their health. */
function addressesNamed(clusterState: ClusterState, network: NetworkRecord, name: string): string[] {
  const onNetwork = (endpoints: Iterable<EndpointRecord>) =>
    bareAddresses([...endpoints].filter(({ networkId }) => networkId === network.id))
  const membersOf = (scoped: string) => {
    const service = clusterState.serviceNamed(network.id, /^(?:tasks|all)\.(.+)/.exec(scoped)?.[1] ?? "")
    return service ? selectedEndpoints(clusterState, service) : []
  }
  const suffixes = namesOfNetwork(network).filter((each) => name.endsWith(`.${each}`))
  const candidates = [name, ...suffixes.map((each) => name.slice(0, -each.length - 1))].flatMap((each) => [
    clusterState.serviceNamed(network.id, each)?.vips ?? [],
    onNetwork(clusterState.endpointsOfWorkload(each, network.tenant)),
    onNetwork(clusterState.endpointsOfAlias(each, network.tenant)),
    onNetwork(membersOf(each)),
  ])
  return candidates.find(({ length }) => length > 0) ?? []
}

/** Returns the warnings about a name. The cluster state must have all endpoints of the network. */
export function nameWarnings(clusterState: ClusterState, network: NetworkRecord, settings: NameSettings): Problem[] {
  const { name, to = [], forward = [] } = settings
  const warnings: Problem[] = []
  const warn = (code: WarningCode, why: string, hint: string) =>
    warnings.push(newProblem(code, { message: `name ${name} of ${network.name}: ${why}`, hint }))
  const exists = (each: string) => addressesNamed(clusterState, network, each).length > 0
  if (to.length > 0 && exists(name))
    warn("name_hidden", "a workload or service has this name, and keeps its answer", "choose another name")
  if (/(^|\.)(local|localhost)$/.test(name))
    warn("name_hidden", "many clients resolve this domain without a name server", "choose another, such as lan")
  const missing = to.filter((each) => !parseIp(each) && !exists(each))
  if (missing.length > 0) {
    const hint = "a target counts once it exists; for a host outside the network, give its address"
    warn("name_target_missing", `the network has no workload or service ${missing.join(", ")}`, hint)
  }
  for (const server of forward) {
    const obstacle = obstacleTo(clusterState, network, server)
    if (obstacle) warn("zone_unreachable", obstacle.why, obstacle.hint)
  }
  if (forward.length > 0 && network.closedEgress && !allowsLookups(clusterState, network, name)) {
    const hint = `allow them: \`ovl rule add ${network.name} --from any --to 'dns:*.${name}' --port icmp\``
    warn("zone_unreachable", "egress is closed, and no rule allows lookups in the zone", hint)
  }
  return warnings
}

/** Returns what keeps some of the network's workloads from a DNS server, or null. */
function obstacleTo(clusterState: ClusterState, network: NetworkRecord, server: string) {
  const { id, name, subnets, routers = [], internal, closedEgress } = network
  const destinations = [...clusterState.routesOf(id)].flatMap(destinationsOf)
  const isRouted = routers.length > 0 || destinations.some((to) => subnetContains(parseSubnet(to), parseIp(server)!))
  const isEgress = !isRouted && !subnetOfAddress(subnets, server)
  if (isEgress && (internal || [...clusterState.endpointsOf(id)].some(isWireguardClient))) {
    const why = `${internal ? "an internal network has" : "WireGuard clients have"} no way to ${server} without a route`
    if (!hasFamily(subnets, familyOf(server)))
      return {
        why,
        hint: `the network has no IPv${familyOf(server)} subnet; give the server's address of the other family`,
      }
    return { why, hint: `add one: \`ovl route add ${name} --to ${server} --node NODE\`` }
  }
  const allowsDns = [...clusterState.rulesOf(id)]
    .filter(({ ports }) => ports.length === 0 || hasPort(ports.map(parseRulePort), "udp", DNS_PORT))
    .some(({ to }) => (to === "any" ? !isEgress : selectsAddress(clusterState, network, to, server)))
  const endpoint = [...clusterState.endpointsOf(id)].find((each) => bareAddressesOf(each).includes(server))
  if (allowsDns || !(isEgress ? closedEgress : lockedEnds(clusterState, network)({ address: server, endpoint })))
    return null
  const why = `${isEgress ? "egress" : "the network"} is closed, and no rule allows port 53 of ${server}`
  return { why, hint: `allow it: \`ovl rule add ${name} --from any --to ${server} --port 53/udp --port 53\`` }
}

/** Whether the destination of a rule includes the address at present. */
function selectsAddress(clusterState: ClusterState, { id }: NetworkRecord, to: string, address: string): boolean {
  if (to === OUTSIDE_SELECTOR) return isOutside(outsideOf(clusterState, id), address)
  if (to === CONSUL_SELECTOR || isDnsSelector(to)) return false
  const selector = parseSelector(to)
  // A rule applies to the members of a service, whichever address the client has called.
  const called = clusterState.serviceAt(id, address)
  const servers = called ? bareAddresses(selectedEndpoints(clusterState, called)) : [address]
  if (selector.kind === "addresses") return servers.some((each) => subnetContains(selector.subnet, parseIp(each)!))
  const service = clusterState.serviceNamed(id, to)
  if (service && service === called) return true
  const selected = service ? selectedEndpoints(clusterState, service) : selectEndpoints(clusterState, id, selector)
  return bareAddresses(selected).some((each) => servers.includes(each))
}

function bareAddresses(endpoints: readonly EndpointRecord[]): string[] {
  return endpoints.flatMap(bareAddressesOf)
}

/** Whether a rule lets a workload with closed egress look up at least one name of the zone. */
function allowsLookups(clusterState: ClusterState, { id }: NetworkRecord, zone: string): boolean {
  const wider = [OUTSIDE_SELECTOR, "0.0.0.0/0", "::/0", ...selectorsMatching(zone)]
  return [...clusterState.rulesOf(id)].some(({ to }) => wider.includes(to) || to.endsWith(`.${zone}`))
}
