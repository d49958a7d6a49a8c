/** Warns of services that select what can never be a member, or members that their published ports cannot reach. */
import { listOf } from "../../base/name-list.ts"
import { parseSubnet, subnetSize, subnetsOverlap, whyNotAssignable } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { isHost, isWireguardClient } from "../endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import { gatewaysOf, type NetworkRecord } from "../networks/network.ts"
import { outsideAddresses } from "../nodes/node-addresses.ts"
import { selectedEndpoints, selectEndpoints, selectorOf, selects } from "./members.ts"
import { containsAny, formatSelector, type Selector } from "./selector.ts"
import type { ServiceRecord } from "./service.ts"
import { newProblem, type Problem } from "../problem.ts"

const PROXY_HINT = "run a proxy such as socat as a workload, and select that"

/** Returns the warnings for a new or changed service. The cluster state must have the network's endpoints. */
export function unusableMemberWarnings(clusterState: ClusterState, service: ServiceRecord): Problem[] {
  const members = service.publish.length > 0 ? selectedEndpoints(clusterState, service) : []
  return [
    ...impossibleSelectorWarning(clusterState, service),
    ...unpublishableWarnings(service, members),
    ...translatedAddressWarnings(clusterState, service),
  ]
}

/** Warns of ports on an address that a router or a cloud translates, so that no packet arrives with it. */
export function translatedAddressWarnings(
  { nodes }: Pick<ClusterState, "nodes">,
  { name, publish }: Pick<ServiceRecord, "name" | "publish">,
): Problem[] {
  return [...new Set(publish.flatMap(({ address }) => address ?? []))].flatMap((address): Problem[] => {
    if (nodes.values().some((node) => node.address === address || node.addresses?.includes(address))) return []
    const node = nodes.values().find((each) => outsideAddresses(each).includes(address))
    if (!node) return []
    const message = `service ${name}: its ports on ${address} get no connections if NAT translates that address of ${node.name}`
    const hint = `publish them on ${node.address}, which the node's interface has`
    return [newProblem("service_member_unreachable", { message, hint })]
  })
}

/** Warns if no endpoint of the network can match the service's selector. */
export function impossibleSelectorWarning(clusterState: ClusterState, service: ServiceRecord): Problem[] {
  const network = clusterState.networks.get(service.networkId)
  const selector = selectorOf(clusterState, service)
  const found = network && whyImpossible(clusterState, network, selector)
  if (!found) return []
  const message = `service ${service.name} on ${network.name}: ${formatSelector(selector)} cannot be a member: ${found.why}`
  return [newProblem("service_selects_nothing", { message, hint: found.hint })]
}

function whyImpossible(
  clusterState: ClusterState,
  network: NetworkRecord,
  selector: Selector,
): { why: string; hint: string } | null {
  if (selector.kind === "name" && isOnlyInDns(clusterState, network.id, selector))
    return { why: "it is a DNS record, not a workload", hint: `for an address outside the network, ${PROXY_HINT}` }
  if (selector.kind !== "addresses") return null
  const { subnet } = selector
  const isSingle = subnetSize(subnet) === 1n
  const home = network.subnets.map((own) => parseSubnet(own.subnet)).find((own) => subnetsOverlap(own, subnet))
  if (!home) {
    const naming = `ovl name add ${network.name} NAME --to ${isSingle ? formatSelector(selector) : "ADDRESS"}`
    return { why: "it is outside the network", hint: `for a name, use \`${naming}\`; for a port, ${PROXY_HINT}` }
  }
  if (!isSingle) return null
  if (whyNotAssignable(home, { family: subnet.family, value: subnet.address }) !== null)
    return { why: "no endpoint can have this address", hint: "select a workload by its name" }
  if (containsAny(subnet, gatewaysOf(network)))
    return { why: "it is the network's gateway", hint: "select a workload, or a host of `ovl attach --host`" }
  const address = formatSelector(selector)
  const owner = [...clusterState.servicesOf(network.id)].find(({ vips }) => vips.includes(address))
  return owner ? { why: `it is the address of service ${owner.name}`, hint: "select a service by its name" } : null
}

function isOnlyInDns(clusterState: ClusterState, networkId: string, selector: Selector & { kind: "name" }): boolean {
  if (selectEndpoints(clusterState, networkId, selector).length > 0) return false
  return [...clusterState.partsOf("names", networkId)].some(({ name }) => name === selector.name)
}

/**
 * Returns the endpoint's kind, in the plural, if no published port can reach it. A port needs a member whose replies to
 * any address return through a bridge of its host.
 */
export function unpublishableKind(endpoint: EndpointRecord): string | null {
  if (isWireguardClient(endpoint)) return "WireGuard clients"
  return isHost(endpoint) ? "attached hosts" : null
}

/** Warns of those `members` of a published service that its ports cannot reach because of their kind. */
export function unpublishableWarnings(
  service: Pick<ServiceRecord, "name">,
  members: readonly EndpointRecord[],
): Problem[] {
  return [...Map.groupBy(members, unpublishableKind)].flatMap(([kind, own]): Problem[] => {
    if (kind === null) return []
    const names = listOf(own.map(({ name }) => name).sort())
    const message = `service ${service.name}: its published ports do not reach ${kind}: ${names}`
    return [newProblem("service_member_unreachable", { message, hint: PROXY_HINT })]
  })
}

/** Warns of the published services that select a new endpoint which their ports cannot reach. */
export function newMemberWarnings(clusterState: ClusterState, endpoint: EndpointRecord): Problem[] {
  if (unpublishableKind(endpoint) === null) return []
  return [...clusterState.publishedServices.values()]
    .filter(
      (service) => service.networkId === endpoint.networkId && selects(selectorOf(clusterState, service), endpoint),
    )
    .flatMap((service) => unpublishableWarnings(service, [endpoint]))
}
