/** The rules that this node should have: the anti-spoof rules of bridge ports and the host's firewall. */
import { hasGatewayApi } from "../model/networks/consul-mode.ts"
import { VXLAN_PORT } from "../base/limits.ts"
import type { ClusterState } from "../model/cluster-state.ts"
import { bareIp, familyOf, subnetOfInterface, formatSubnet } from "../model/addresses/ip.ts"
import { type EgressState, HOST_NAMESPACE, type NetworkState, type PortState } from "../model/kernel/dataplane.ts"
import { bareAddressesOf, type EndpointRecord } from "../model/endpoints/endpoint.ts"
import { isHost } from "../model/endpoints/endpoint-kind.ts"
import type {
  EgressSource,
  FirewallState,
  FormerOwner,
  HostMember,
  AntiSpoofPort,
  AntiSpoofState,
  OwnVxlan,
  PublishedPort,
  RouterPort,
} from "../model/kernel/firewall.ts"
import type { HostFacts } from "../model/kernel/observed.ts"
import { subnetsOf } from "./desired-network.ts"
import { guardedDevices } from "./egress-ipv4.ts"
import { portName } from "./port-name.ts"
import { enforcesRules } from "../model/networks/closed-to.ts"
import { routerOf } from "../model/routing/routers.ts"
import { destinationsOf } from "../model/routing/settings.ts"
import { sortedRoutes } from "../model/routing/view.ts"
import { clusterUsesTunnel, isNeverPlain, usesOnlyTunnel, requiresTunnel } from "../model/tunnel/paths.ts"
import { checkOf } from "../model/services/settings.ts"
import { IN_FORCE } from "../model/services/stages.ts"
import type { ServicePortsState } from "../model/services/ports.ts"
import { vxlanPortOf } from "../model/tunnel/usage.ts"
import type { NodeRecord } from "../model/nodes/node.ts"
import { routesAtGateway } from "../model/networks/single-interface.ts"

/** Returns the anti-spoof state of a network, which says what frames its ports may send. */
export function networkAntiSpoof(
  clusterState: ClusterState,
  nodeId: string,
  state: Pick<NetworkState, "networkId" | "bridge" | "ports" | "services" | "multicast">,
): AntiSpoofState {
  const { allowSpoof = false, routers } = clusterState.networks.get(state.networkId) ?? {}
  const ports = [...state.ports.values()].map(antiSpoofPort)
  return {
    place: "overlay",
    gateways: state.bridge.addresses.map(bareIp),
    allowSpoof,
    ...(state.services && { hasServices: true }),
    ...(state.services && state.multicast && { hasResponder: true }),
    ...(routers && { hasRouter: true }),
    ...(hasChecks(clusterState, state.networkId) && { hasChecks: true }),
    ...(hasGatewayApi(clusterState.networks.get(state.networkId)) && { hasConsul: true }),
    ...(routesAtGateway(clusterState.networks.get(state.networkId)) && {
      routesBeyond: subnetsOf(clusterState, state.networkId),
    }),
    closedSubnets: closedSubnets(clusterState, state.networkId),
    routerPorts: routerPorts(clusterState, nodeId, state.networkId),
    ports,
  }
}

/** Returns this node's bridge ports that forward for the network's routes, or undefined if there are none. */
export function routerPorts(clusterState: ClusterState, nodeId: string, networkId: string): RouterPort[] | undefined {
  const byRouter = Map.groupBy(sortedRoutes(clusterState.routesOf(networkId)), (route) => routerOf(clusterState, route))
  const ports = [...byRouter].flatMap(([router, routes]) => {
    if (router?.nodeId !== nodeId) return []
    const except = subnetsOf(clusterState, networkId)
    return { device: portName(router, except).device, sources: [...new Set(routes.flatMap(destinationsOf))], except }
  })
  return ports.length > 0 ? ports : undefined
}

export function closedSubnets(clusterState: ClusterState, networkId: string): string[] | undefined {
  return enforcesRules(clusterState.networks.get(networkId) ?? {}) ? subnetsOf(clusterState, networkId) : undefined
}

export function hasChecks(clusterState: ClusterState, networkId: string): boolean {
  return Iterator.from(clusterState.servicesOf(networkId)).some(
    (service) => checkOf(service) ?? checkOf(IN_FORCE(service)),
  )
}

/** Returns the anti-spoof state of the egress bridge, which says what frames its ports may send. */
export function egressAntiSpoof({ ports, ipv6 }: Pick<EgressState, "ports" | "ipv6">): AntiSpoofState {
  const filtered = ipv6?.bridgesFiltered ? { ipv6Filtered: true } : {}
  return { place: "egress", ...filtered, ports: [...ports.values()].map(antiSpoofPort) }
}

export function antiSpoofPort({ device, workload, linkLocal = [], isRouter, hasServices }: PortState): AntiSpoofPort {
  const addresses = [...new Set([...workload.addresses.map(bareIp), ...linkLocal])]
  return {
    device,
    mac: workload.mac,
    addresses,
    ...(isRouter && { isRouter }),
    ...(hasServices && { isHairpin: true }),
  }
}

/**
 * Returns the senders whose frames this node drops, because an endpoint was taken over from them. A node sends from its
 * tunnel address, and from its underlay address unless it shares that address. On a network whose workloads may use any
 * MAC, all frames of the former owner are dropped once it has no endpoint left there.
 */
export function formerOwners(clusterState: ClusterState, nodeId: string): FormerOwner[] {
  const takeovers = [...clusterState.records("takeovers").values()].sort((a, b) => (a.id < b.id ? -1 : 1))
  return takeovers.flatMap(({ networkId, nodeId: owner, mac }) => {
    const network = clusterState.networks.get(networkId)
    const node = clusterState.nodes.get(owner)
    if (!network || node?.state !== "member" || owner === nodeId) return []
    if (clusterState.indexOfNode(nodeId).byNetwork.count(networkId) === 0) return []
    const underlay = network.secure || isNeverPlain(node) || node.displaced ? [] : [node.address]
    const sources = node.tunnel ? [...underlay, node.tunnel.address] : underlay
    const dropsAll = network.allowSpoof && clusterState.indexOfNode(owner).byNetwork.count(networkId) === 0
    const frames = { port: vxlanPortOf(network), vni: network.vni, mac: dropsAll ? null : mac }
    return sources.map((source) => ({ source, ...frames }))
  })
}

/** The endpoints of `attach --host`, in a fixed order. */
export function hostEndpoints(clusterState: ClusterState, nodeId: string): EndpointRecord[] {
  const inHost = [...clusterState.indexOfNode(nodeId).byNamespace.get(HOST_NAMESPACE)]
  return inHost.filter(isHost).sort((a, b) => (a.id < b.id ? -1 : 1))
}

export function hostMembers(clusterState: ClusterState, nodeId: string): HostMember[] {
  return hostEndpoints(clusterState, nodeId).map((endpoint) => ({
    device: endpoint.ifname,
    addresses: bareAddressesOf(endpoint),
    subnets: subnetsOf(clusterState, endpoint.networkId),
    exposed: endpoint.host?.expose ?? [],
    isSecure: clusterState.networks.get(endpoint.networkId)?.secure === true,
  }))
}

/**
 * Returns the wanted state of the host's firewall. The VXLAN filter exists while a network is on this node, and the
 * egress chains exist while the egress bridge does.
 */
export function desiredFirewall(
  clusterState: ClusterState,
  hasNetworks: boolean,
  egress: (Pick<EgressState, "address" | "forwarding"> & { sources?: readonly EgressSource[] }) | null,
  facts: HostFacts,
  published: readonly PublishedPort[] = [],
  ipv6: NonNullable<FirewallState["egress"]>["ipv6"] = null,
  self?: NodeRecord,
): FirewallState {
  const members = [...clusterState.nodes.values()]
    .filter((node) => node.state === "member" && !usesOnlyTunnel(clusterState, node))
    .filter((node) => !self || familyOf(node.address) === familyOf(self.address))
    .filter((node) => !self || node.id === self.id || !requiresTunnel(clusterState, self, node))
    .map((node) => node.address)
  const vnis = [...clusterState.networks.values()].map(({ vni }) => vni)
  return {
    vxlan: hasNetworks
      ? { port: VXLAN_PORT, vnis: vnis.sort((a, b) => a - b), members: [...new Set(members)].sort() }
      : null,
    ...(clusterUsesTunnel(clusterState) && { tunnel: true }),
    egress: egress && {
      subnet: formatSubnet(subnetOfInterface(egress.address)),
      ...(egress.sources?.length ? { sources: egress.sources } : {}),
      guarded: guardedDevices(egress.forwarding, facts),
      vxlanPort: VXLAN_PORT,
      published,
      ...(published.length > 0 && facts.replyTables?.length ? { replies: facts.replyTables } : {}),
      ...(ipv6 ? { ipv6 } : {}),
    },
  }
}

/**
 * Adds the published ports of services to a firewall state. `rules` must have the VXLAN filter and the egress chains.
 */
export function withServicePorts(
  rules: FirewallState,
  servicePorts: ServicePortsState,
  { replyTables }: HostFacts,
): FirewallState {
  const vxlan = rules.vxlan!
  const egress = rules.egress!
  const vnis = new Set([...vxlan.vnis, ...servicePorts.transits.map(({ vni }) => vni)])
  return {
    ...rules,
    vxlan: { ...vxlan, vnis: [...vnis].sort((a, b) => a - b) },
    egress: replyTables?.length ? { ...egress, replies: replyTables } : egress,
    servicePorts,
  }
}

/** Describes the VXLAN packets of this node, whose address is `local`. Returns null while the node has no network. */
export function ownVxlan({ vxlan }: FirewallState, local: string | undefined): OwnVxlan | null {
  if (!vxlan?.vnis.length || local === undefined) return null
  return { local, port: vxlan.port, firstVni: vxlan.vnis[0]!, lastVni: vxlan.vnis.at(-1)! }
}
