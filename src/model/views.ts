/**
 * Builds the JSON of the API from the cluster state: references by id become names, and derived values (MTU, state of a
 * node) are added. Every node shows the same views.
 */
import { hasFamily } from "./addresses/network-subnets.ts"
import { aliasesOf } from "./endpoints/aliases.ts"
import { ETHERNET_MTU_BYTES, MTU_MIN_BYTES, VXLAN_OVERHEAD_V4_BYTES, VXLAN_OVERHEAD_V6_BYTES } from "../base/limits.ts"
import type { ClusterState } from "./cluster-state.ts"
import { familyOf, parseIp, parseSubnet, subnetContains, isIpv6 } from "./addresses/ip.ts"
import type { Egress, EndpointRecord, EndpointView } from "./endpoints/endpoint.ts"
import type { NetworkRecord, NetworkView } from "./networks/network.ts"
import type { NodeRecord, NodeView } from "./nodes/node.ts"
import { WIREGUARD_OVERHEAD_BYTES } from "./tunnel/addresses.ts"
import { pathsAmong, pathsOfNetwork } from "./tunnel/paths.ts"
import { mayServe, membersServing } from "./tenants/tenant.ts"
import { isTransitId } from "./services/transit.ts"
import { consulPrefixOf } from "./networks/consul-access.ts"
import { newProblem, type Problem } from "./problem.ts"
import { enabledFlags } from "./networks/setting-values.ts"
import { listOf } from "../base/name-list.ts"

const VLAN_TAG_BYTES = 4
/** The smallest MTU that IPv6 allows (RFC 8200, section 5), and the smallest that DHCP needs (RFC 2131, section 2). */
export const IPV6_MTU_MIN_BYTES = 1_280
const DHCP_MTU_MIN_BYTES = 576

/** Size of the outer headers on an underlay of this node's address family, in bytes. The tunnel carries IPv4. */
export function vxlanOverhead(node: Pick<NodeRecord, "address">, tunnelled = false): number {
  if (tunnelled) return VXLAN_OVERHEAD_V4_BYTES + WIREGUARD_OVERHEAD_BYTES[familyOf(node.address)]
  return isIpv6(node.address) ? VXLAN_OVERHEAD_V6_BYTES : VXLAN_OVERHEAD_V4_BYTES
}

/** The largest MTU that an overlay over the node's underlay can have, in bytes. */
export function overlayMtu(node: Pick<NodeRecord, "address" | "underlayMtu">, tunnelled = false): number {
  return Math.max(MTU_MIN_BYTES, node.underlayMtu - vxlanOverhead(node, tunnelled))
}

/** Returns the node with the smallest underlay MTU, among the nodes that have not left. */
export function narrowestNode(nodes: Iterable<NodeRecord>): NodeRecord | undefined {
  let narrowest: NodeRecord | undefined
  for (const node of nodes) {
    if (node.state === "member" && (!narrowest || overlayMtu(node) < overlayMtu(narrowest))) narrowest = node
  }
  return narrowest
}

type SizedNetwork = Pick<NetworkRecord, "id" | "mtu"> & Partial<Pick<NetworkRecord, "secure" | "subnets" | "tenant">>

/**
 * The MTU of a network's interfaces in bytes: the requested one, else what the underlay of every node with an endpoint
 * on the network, and the paths between them, can carry. `nodeId` is a node that is about to have an endpoint. A
 * network without endpoints has the smallest MTU of all nodes that may have an endpoint on it.
 */
export function networkMtu(clusterState: ClusterState, network: SizedNetwork, nodeId?: string): number {
  if (network.mtu !== 0) return network.mtu
  const { widest, narrowestPath } = mtuLimits(clusterState, network, nodeId)
  return Math.min(widest, Math.max(narrowestPath, lowestMtu(network)))
}

/** The MTU that the network would have if no path were narrower than the nodes' own links. */
export function unhinderedMtu(clusterState: ClusterState, network: SizedNetwork, nodeId?: string): number {
  return network.mtu || mtuLimits(clusterState, network, nodeId).widest
}

/** Returns the lowest MTU to which a path with a small MTU can reduce the network's. */
export function lowestMtu({ mtu, subnets = [] }: SizedNetwork): number {
  const hasIpv6 = subnets.length === 0 || hasFamily(subnets, 6)
  return mtu || (hasIpv6 ? IPV6_MTU_MIN_BYTES : DHCP_MTU_MIN_BYTES)
}

type MtuLimits = ReturnType<typeof findMtuLimits>

/**
 * The MTU limits that were computed last. An attach needs them twice, and computing them reads all nodes of the
 * network.
 */
const lastLimits = new WeakMap<ClusterState, { network: SizedNetwork; key: string; limits: MtuLimits }>()

function mtuLimits(clusterState: ClusterState, network: SizedNetwork, nodeId?: string): MtuLimits {
  const last = lastLimits.get(clusterState)
  const key = `${clusterState.nodesVersion} ${clusterState.presenceVersion} ${nodeId}`
  if (last?.network === network && last.key === key) return last.limits
  const limits = findMtuLimits(clusterState, network, nodeId)
  lastLimits.set(clusterState, { network, key, limits })
  return limits
}

function findMtuLimits(
  clusterState: ClusterState,
  { id, secure = false, subnets, tenant }: SizedNetwork,
  nodeId?: string,
) {
  const present = isTransitId(id) ? clusterState.nodes.keys() : clusterState.nodesOf(id)
  const ids = new Set([...present, ...(nodeId === undefined ? [] : [nodeId])])
  const nodes = [...ids].flatMap((each) => clusterState.nodes.get(each) ?? []).filter((node) => countsFor(node, tenant))
  const decisive = narrowestNode(nodes) ?? narrowestOf(clusterState, tenant)
  const { usesTunnel, isPreferred, narrowest: narrowestPath } = pathsAmong(clusterState, { secure, tenant }, nodes)
  if (!decisive) return { widest: ETHERNET_MTU_BYTES - VXLAN_OVERHEAD_V4_BYTES, narrowestPath }
  // On a network without a subnet, a VLAN tag comes on top of the MTU. The kernel fragments the larger VXLAN packet
  // over IPv4, but drops it over IPv6.
  const needsTagRoom = subnets?.length === 0 && !usesTunnel && isIpv6(decisive.address)
  const carried = overlayMtu(decisive, usesTunnel) - (needsTagRoom ? VLAN_TAG_BYTES : 0)
  // A preference for the tunnel must not take IPv6 from a network. The tunnel then fragments the largest frames.
  const floor = isPreferred ? Math.min(overlayMtu(decisive), lowestMtu({ id, mtu: 0, subnets })) : 0
  return { widest: Math.max(carried, floor), narrowestPath }
}

/**
 * Whether the node's underlay limits the MTU of the tenant's networks. The network that carries published ports between
 * nodes has no tenant and is shared by all, so no node that is limited to tenants lowers its MTU.
 */
function countsFor(node: NodeRecord, tenant: string | undefined): boolean {
  return tenant === undefined ? !node.tenants : mayServe(node, tenant)
}

/** Returns the node with the smallest underlay MTU, among the nodes that may have the tenant's networks. */
export function narrowestOf(clusterState: ClusterState, tenant: string | undefined): NodeRecord | undefined {
  const find = () => narrowestNode(clusterState.nodes.values().filter((node) => countsFor(node, tenant)))
  return underlayOf(clusterState).narrowest.getOrInsertComputed(tenant, find)
}

interface Underlay {
  nodesVersion: number
  /** The node with the smallest underlay MTU for each tenant, computed on demand. */
  narrowest: Map<string | undefined, NodeRecord | undefined>
}

const underlays = new WeakMap<ClusterState, Underlay>()

/**
 * Returns the facts about the nodes' underlay. They are cached until a node changes, since every network of a listing
 * needs them.
 */
function underlayOf(clusterState: ClusterState): Underlay {
  const known = underlays.get(clusterState)
  if (known?.nodesVersion === clusterState.nodesVersion) return known
  const underlay = { nodesVersion: clusterState.nodesVersion, narrowest: new Map() }
  underlays.set(clusterState, underlay)
  return underlay
}

/**
 * Returns the API's view of a network. `local` is this node's part of the network in the kernel, or null. Endpoints are
 * sorted by name.
 */
export function networkView(
  clusterState: ClusterState,
  network: NetworkRecord,
  local: NetworkView["local"],
): NetworkView {
  const endpoints = endpointViews(clusterState, clusterState.endpointsOf(network.id))
  return {
    id: network.id,
    name: network.name,
    tenant: network.tenant,
    driver: "overlay",
    scope: "global",
    vni: network.vni,
    subnets: network.subnets,
    mtu: networkMtu(clusterState, network),
    secure: network.secure,
    internal: network.internal,
    multicast: network.multicast,
    allowSpoof: network.allowSpoof ?? false,
    ...enabledFlags(network),
    ...(network.closedTo && { closedTo: network.closedTo }),
    ...(network.proxyLabels !== undefined && { proxyLabels: network.proxyLabels !== false }),
    ...(network.consul && { consul: network.consul }),
    ...((network.consul || network.consulPrefix) && { consulPrefix: consulPrefixOf(network) }),
    ...(network.routers && { routers: network.routers }),
    labels: network.labels,
    ...(network.origin && { origin: network.origin }),
    created: network.created,
    endpoints,
    local,
  }
}

/** Returns the API's views of the endpoints, sorted by name. */
export function endpointViews(clusterState: ClusterState, endpoints: Iterable<EndpointRecord>): EndpointView[] {
  const views = [...endpoints].map((endpoint) => endpointView(clusterState, endpoint))
  return views.sort((a, b) => (a.name < b.name ? -1 : 1))
}

/**
 * Returns the API's view of an endpoint. A removal takes several revisions, so its node or network may be deleted
 * already; the view then has the id in place of the name.
 */
export function endpointView(clusterState: ClusterState, endpoint: EndpointRecord): EndpointView {
  const node = clusterState.nodes.get(endpoint.nodeId)
  return {
    id: endpoint.id,
    name: endpoint.name,
    ...(endpoint.workload !== endpoint.name && { workload: endpoint.workload }),
    network: clusterState.networks.get(endpoint.networkId)?.name ?? endpoint.networkId,
    ...(endpoint.tenant && { tenant: endpoint.tenant }),
    node: node?.name ?? endpoint.nodeId,
    vtep: node?.address ?? "",
    ip: endpoint.ip,
    ip6: endpoint.ip6 ?? (endpoint.ip && familyOf(endpoint.ip) === 6 ? endpoint.ip : null),
    mac: endpoint.mac,
    ifname: endpoint.ifname,
    netns: endpoint.netns,
    egress: endpoint.egress && { ...endpoint.egress, ...ipv6Of(endpoint.egress) },
    ports: endpoint.ports ?? [],
    ...(endpoint.routes?.length ? { routes: endpoint.routes } : {}),
    ...(endpoint.aliases || endpoint.moreAliases ? { aliases: aliasesOf(endpoint) } : {}),
    ...(endpoint.unhealthy ? { unhealthy: true } : {}),
    ...(endpoint.labels ? { labels: endpoint.labels } : {}),
    ...(endpoint.owner ? { owner: endpoint.owner } : {}),
    ...(endpoint.host ? { host: endpoint.host } : {}),
    ...(!clusterState.alive.has(endpoint.nodeId) && { nodeFailed: true }),
    state: endpoint.state,
    created: endpoint.created,
  }
}

function ipv6Of({ ip6, gateway6 }: Egress): { ip6: string | null; gateway6: string | null } {
  return { ip6: ip6 ?? null, gateway6: gateway6 ?? null }
}

export function nodeView(clusterState: ClusterState, node: NodeRecord, leaderId: string | null): NodeView {
  return {
    id: node.id,
    name: node.name,
    address: node.address,
    role: node.role,
    voter: node.voter,
    leader: node.id === leaderId,
    state: nodeState(clusterState, node),
    version: node.version,
    ...(node.tenants && { access: "limited" as const, tenants: node.tenants }),
    ...(node.drained && { drained: true }),
    ...(node.nat && { nat: true }),
    ...(node.displaced && { displaced: true }),
    ...(node.tunnel && { tunnel: { address: node.tunnel.address, publicKey: node.tunnel.publicKey } }),
  }
}

export function nodeState(clusterState: ClusterState, node: NodeRecord): NodeView["state"] {
  if (node.state === "left") return "left"
  return clusterState.alive.has(node.id) ? "alive" : "failed"
}

/** Maximum number of nodes named in a message. */
const NAMED_MAX = 3

/**
 * Problems of a network that do not prevent its creation. `ovl network create` shows them at once, `ovl doctor` when it
 * looks for the cause of a fault.
 */
export function networkProblems(clusterState: ClusterState, network: NetworkRecord): Problem[] {
  const inCluster = membersServing(clusterState.nodes, network.tenant)
  return [
    ...hostsInSubnet(inCluster, network),
    ...vniInUse(inCluster, network),
    ...tooNarrowForIpv6(clusterState, network),
  ]
}

/**
 * Warns of a network with an IPv6 subnet and an MTU below 1280. Linux removes IPv6 from such an interface, so no
 * workload can attach. A network without `--mtu` is judged by the node with the smallest underlay MTU, and by the
 * tunnel that its present nodes need.
 */
export function tooNarrowForIpv6(clusterState: ClusterState, network: NetworkRecord): Problem[] {
  const { name, subnets, secure, tenant } = network
  if (!hasFamily(subnets, 6)) return []
  const narrowest = narrowestOf(clusterState, tenant)
  if (!narrowest) return []
  const { usesTunnel, isPreferred } = pathsOfNetwork(clusterState, network)
  const isTunnelled = secure || (usesTunnel && !isPreferred)
  const carried = overlayMtu(narrowest, isTunnelled)
  const mtu = network.mtu || carried
  if (mtu >= IPV6_MTU_MIN_BYTES) return []
  const cause = network.mtu ? `its MTU is ${mtu}` : `node ${narrowest.name} leaves it an MTU of ${mtu}`
  const where = network.mtu ? "" : " there"
  const needed = IPV6_MTU_MIN_BYTES + vxlanOverhead(narrowest, isTunnelled)
  const otherRemedy = network.mtu ? "without its fixed MTU" : `raise the MTU of the hosts' network to ${needed}`
  return [
    newProblem("network_too_narrow", {
      message: `network ${name} cannot carry workloads${where}: IPv6 needs an MTU of ${IPV6_MTU_MIN_BYTES}, and ${cause}`,
      hint: `create the network again without its IPv6 subnet, or ${otherRemedy}`,
      about: { networkId: network.id },
      tenant,
    }),
  ]
}

/**
 * Warns of a subnet that contains the address of a node. Workloads reach the addresses of their subnet only through the
 * overlay, never through egress, so they cannot reach that node.
 */
function hostsInSubnet(inCluster: readonly NodeRecord[], { name, subnets, internal }: NetworkRecord): Problem[] {
  if (internal) return []
  return subnets.flatMap(({ subnet: text }): Problem[] => {
    const subnet = parseSubnet(text)
    const inside = inCluster.filter(({ address }) => {
      const ip = parseIp(address)
      return ip !== null && subnetContains(subnet, ip)
    })
    if (inside.length === 0) return []
    const hosts = formatList(inside.map((node) => `${node.name} (${node.address})`))
    return [
      newProblem("subnet_of_hosts", {
        message: `network ${name}: subnet ${text} contains the addresses of ${hosts}: its workloads cannot reach them`,
        hint: "create the network again with another --subnet, unless that is intended",
      }),
    ]
  })
}

function vniInUse(inCluster: readonly NodeRecord[], { name, vni }: NetworkRecord): Problem[] {
  const nodes = inCluster.filter(({ usedVnis }) => usedVnis?.includes(vni))
  if (nodes.length === 0) return []
  return [
    newProblem("vni_used_on_node", {
      message: `network ${name}: another program uses VNI ${vni} on ${formatList(nodes.map((node) => node.name))}`,
      hint: "create the network again without --vni, or it cannot be used there",
    }),
  ]
}

/**
 * Warns of `--allow-spoof` without `--multicast`. The warning is given only when a network is created, because a router
 * that forwards with its own MAC needs no multicast.
 */
export function spoofWithoutMulticast({ name, allowSpoof, multicast }: NetworkRecord): Problem[] {
  if (!allowSpoof || multicast) return []
  return [
    newProblem("spoof_without_multicast", {
      message: `network ${name}: addresses that move between workloads, and additional MACs, reach other hosts only with --multicast`,
      hint: "create the network again with --multicast if it needs them; routing itself works without",
    }),
  ]
}

function formatList(names: readonly string[]): string {
  return listOf(names, NAMED_MAX)
}
