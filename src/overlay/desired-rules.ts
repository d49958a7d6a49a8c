/** The rules that this node should have: the anti-spoof rules of bridge ports and the host's firewall. */
import { VXLAN_PORT } from "../base/limits.ts"
import type { Catalog } from "../model/catalog.ts"
import { bareIp, type Family, familyOf } from "../model/addresses/ip.ts"
import { formatCidr, parseInterfaceAddress, subnetOf } from "../model/addresses/ipv4.ts"
import { type EgressState, HOST_NAMESPACE, type NetworkState, type PortState } from "../model/kernel/dataplane.ts"
import { addressesOf, type EndpointRecord } from "../model/endpoint.ts"
import { isHost } from "../model/endpoint-kind.ts"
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
import { routerOf } from "../model/routing/routers.ts"
import { destinationsOf } from "../model/routing/settings.ts"
import { sortedRoutes } from "../model/routing/view.ts"
import { clusterUsesTunnel, isNeverPlain, usesOnlyTunnel } from "../model/paths.ts"
import { checkOf } from "../model/services/settings.ts"
import { IN_FORCE } from "../model/services/stages.ts"
import type { IngressState } from "../model/services/ingress.ts"
import { vxlanPortOf } from "../model/tunnel/usage.ts"

/** The frames that a network's ports may send. */
export function networkAntiSpoof(
  catalog: Catalog,
  nodeId: string,
  state: Pick<NetworkState, "networkId" | "bridge" | "ports" | "services" | "multicast">,
): AntiSpoofState {
  const { allowSpoof = false, routers } = catalog.networks.get(state.networkId) ?? {}
  const ports = [...state.ports.values()].map(antiSpoofPort)
  return {
    place: "overlay",
    gateways: state.bridge.addresses.map(bareIp),
    allowSpoof,
    ...(state.services && { hasServices: true }),
    ...(state.services && state.multicast && { hasResponder: true }),
    ...(routers && { hasRouter: true }),
    ...(hasChecks(catalog, state.networkId) && { hasChecks: true }),
    routerPorts: routerPorts(catalog, nodeId, state.networkId),
    ports,
  }
}

/** The ports of this node that forward for the network's routes; undefined without any. */
export function routerPorts(catalog: Catalog, nodeId: string, networkId: string): RouterPort[] | undefined {
  const byRouter = Map.groupBy(sortedRoutes(catalog.routesOf(networkId)), (route) => routerOf(catalog, route))
  const ports = [...byRouter].flatMap(([router, routes]) => {
    if (router?.nodeId !== nodeId) return []
    const except = subnetsOf(catalog, networkId)
    return { device: portName(router, except).device, sources: [...new Set(routes.flatMap(destinationsOf))], except }
  })
  return ports.length > 0 ? ports : undefined
}

export function hasChecks(catalog: Catalog, networkId: string): boolean {
  return Iterator.from(catalog.servicesOf(networkId)).some((service) => checkOf(service) ?? checkOf(IN_FORCE(service)))
}

/** The frames that the egress bridge's ports may send. */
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
 * The senders to drop on this node's networks. A node sends from its tunnel address, and from its underlay address unless
 * that is not its alone. Where a workload may use any MAC, all frames are dropped once the node has no endpoint left.
 */
export function formerOwners(catalog: Catalog, nodeId: string): FormerOwner[] {
  const takeovers = [...catalog.records("takeovers").values()].sort((a, b) => (a.id < b.id ? -1 : 1))
  return takeovers.flatMap(({ networkId, nodeId: owner, mac }) => {
    const [network, node] = [catalog.networks.get(networkId), catalog.nodes.get(owner)]
    if (!network || node?.state !== "member" || owner === nodeId) return []
    if (catalog.indexOfNode(nodeId).byNetwork.count(networkId) === 0) return []
    const underlay = network.secure || isNeverPlain(node) || node.displaced ? [] : [node.address]
    const sources = node.tunnel ? [...underlay, node.tunnel.address] : underlay
    const dropsAll = network.allowSpoof && catalog.indexOfNode(owner).byNetwork.count(networkId) === 0
    const frames = { port: vxlanPortOf(network), vni: network.vni, mac: dropsAll ? null : mac }
    return sources.map((source) => ({ source, ...frames }))
  })
}

/** The endpoints of `attach --host`, in a fixed order. */
export function hostEndpoints(catalog: Catalog, nodeId: string): EndpointRecord[] {
  const inHost = [...catalog.indexOfNode(nodeId).byNamespace.get(HOST_NAMESPACE)]
  return inHost.filter(isHost).sort((a, b) => (a.id < b.id ? -1 : 1))
}

export function hostMembers(catalog: Catalog, nodeId: string): HostMember[] {
  return hostEndpoints(catalog, nodeId).map((endpoint) => ({
    device: endpoint.ifname,
    addresses: addressesOf(endpoint).map(bareIp),
    subnets: subnetsOf(catalog, endpoint.networkId),
    exposed: endpoint.host?.expose ?? [],
    isSecure: catalog.networks.get(endpoint.networkId)?.secure === true,
  }))
}

/** The VXLAN filter exists while a network is on this node, the egress chains while the egress bridge does. */
export function desiredFirewall(
  catalog: Catalog,
  hasNetworks: boolean,
  egress: (Pick<EgressState, "address" | "forwarding"> & { sources?: readonly EgressSource[] }) | null,
  facts: HostFacts,
  published: readonly PublishedPort[] = [],
  ipv6: NonNullable<FirewallState["egress"]>["ipv6"] = null,
  /** That of this node's VTEP. */
  family?: Family,
): FirewallState {
  const members = [...catalog.nodes.values()]
    .filter((node) => node.state === "member" && !usesOnlyTunnel(catalog, node))
    .map((node) => node.address)
    .filter((address) => family === undefined || familyOf(address) === family)
  const vnis = [...catalog.networks.values()].map(({ vni }) => vni)
  return {
    vxlan: hasNetworks
      ? { port: VXLAN_PORT, vnis: vnis.sort((a, b) => a - b), members: [...new Set(members)].sort() }
      : null,
    ...(clusterUsesTunnel(catalog) && { tunnel: true }),
    egress: egress && {
      subnet: formatCidr(subnetOf(parseInterfaceAddress(egress.address))),
      ...(egress.sources?.length ? { sources: egress.sources } : {}),
      guarded: guardedDevices(egress.forwarding, facts),
      vxlanPort: VXLAN_PORT,
      published,
      ...(published.length > 0 && facts.replyTables?.length ? { replies: facts.replyTables } : {}),
      ...(ipv6 ? { ipv6 } : {}),
    },
  }
}

/** `rules` must have the VXLAN filter and the egress chains. */
export function withIngress(rules: FirewallState, ingress: IngressState, { replyTables }: HostFacts): FirewallState {
  const [vxlan, egress] = [rules.vxlan!, rules.egress!]
  const vnis = new Set([...(vxlan.vnis ?? []), ...ingress.transits.map(({ vni }) => vni)])
  return {
    ...rules,
    vxlan: { ...vxlan, vnis: [...vnis].sort((a, b) => a - b) },
    egress: replyTables?.length ? { ...egress, replies: replyTables } : egress,
    ingress,
  }
}

/** `local` is this node's address. Null while it has no network. */
export function ownVxlan({ vxlan }: FirewallState, local: string | undefined): OwnVxlan | null {
  if (!vxlan?.vnis?.length || local === undefined) return null
  return { local, port: vxlan.port, firstVni: vxlan.vnis[0]!, lastVni: vxlan.vnis.at(-1)! }
}
