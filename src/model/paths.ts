/**
 * Which frames use the tunnel, as a function of the catalog: those of a secure network, those of a node that is
 * limited or has no usable VTEP, and those of a pair between which plain VXLAN does not pass.
 */
import { familyOf } from "./addresses/ip.ts"
import type { Catalog } from "./catalog.ts"
import { nodesWithout } from "./features.ts"
import type { NetworkRecord } from "./network.ts"
import { outsideAddresses } from "./node-addresses.ts"
import type { NodeRecord, PathFault } from "./node.ts"

/** A transit has no tenant. */
type Network = Pick<NetworkRecord, "secure"> & Partial<Pick<NetworkRecord, "tenant">>
type Nodes = Pick<Catalog, "nodes" | "nodesVersion">

/** A node lists at most this many peers in its record. A fault counts if either end lists it. */
export const LISTED_PATHS_MAX = 256

interface ClusterPaths {
  nodesVersion: number
  findsPaths: boolean
  /** The members have VTEPs of both families. */
  isMixed: boolean
  /** A plain network needs the tunnel, or did a moment ago. */
  needsTunnel: boolean
  /** A VXLAN device has one family, and the tunnel carries IPv4: with an IPv6 VTEP, all its frames use it or none. */
  tunnelsIpv6: boolean
  /** The tenants of the limited members; null without such a member. */
  limitedTenants: ReadonlySet<string> | null
}

const cache = new WeakMap<Nodes, ClusterPaths>()

/** Cached until a node changes. What a limited node reports has no part in it. */
function clusterPaths(catalog: Nodes): ClusterPaths {
  const known = cache.get(catalog)
  if (known?.nodesVersion === catalog.nodesVersion) return known
  const all = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  const members = all.filter(({ tenants }) => !tenants)
  const limitedTenants = members.length < all.length ? new Set(all.flatMap(({ tenants }) => tenants ?? [])) : null
  const ids = new Set(members.map(({ id }) => id))
  const findsPaths = nodesWithout(members, "paths").length === 0
  const uses = members.flatMap(({ paths }) =>
    Object.entries(paths ?? {}).map(([id, { tunnel }]) => ids.has(id) && tunnel),
  )
  const isMixed = new Set(members.map(({ address }) => familyOf(address))).size > 1
  const needsTunnel = isMixed || members.some(({ nat }) => nat) || (findsPaths && uses.some(Boolean))
  const tunnelsIpv6 = isMixed || (findsPaths && uses.includes("used") && members.every(({ tunnel }) => tunnel))
  const paths = { nodesVersion: catalog.nodesVersion, findsPaths, isMixed, needsTunnel, tunnelsIpv6, limitedTenants }
  cache.set(catalog, paths)
  return paths
}

/** Whether every member knows the feature `paths`. */
export function findsPaths(catalog: Nodes): boolean {
  return clusterPaths(catalog).findsPaths
}

export function hasLimitedNodes(catalog: Nodes): boolean {
  return clusterPaths(catalog).limitedTenants !== null
}

/** Whether a limited node may have endpoints on the network. */
export function admitsLimitedNodes(catalog: Nodes, { tenant }: Network): boolean {
  return tenant !== undefined && clusterPaths(catalog).limitedTenants?.has(tenant) === true
}

/** While this holds, every node that has WireGuard keeps its device up. */
export function clusterUsesTunnel(catalog: Nodes & Pick<Catalog, "networks">): boolean {
  const { needsTunnel } = clusterPaths(catalog)
  return needsTunnel || hasLimitedNodes(catalog) || catalog.networks.values().some(({ secure }) => secure)
}

/** Whether the node sends all VXLAN from its tunnel address, as soon as it has one. */
export function prefersTunnel(catalog: Nodes, node: NodeRecord): boolean {
  const { displaced, address } = node
  return isNeverPlain(node) || displaced === true || (familyOf(address) === 6 && clusterPaths(catalog).tunnelsIpv6)
}

/** Without a tunnel, such a node reaches no other. */
export function isNeverPlain({ nat, tenants }: NodeRecord): boolean {
  return nat === true || tenants != null
}

export function usesOnlyTunnel(catalog: Nodes, node: NodeRecord): boolean {
  return isNeverPlain(node) || (node.tunnel != null && prefersTunnel(catalog, node))
}

/**
 * Whether the network is like a secure one for these nodes. An IPv6 VXLAN device cannot send into the tunnel, so a network
 * that admits limited nodes has none.
 */
export function isSecureAmong(catalog: Nodes, network: Network, nodes: readonly NodeRecord[]): boolean {
  if (network.secure || !admitsLimitedNodes(catalog, network)) return network.secure
  return nodes.some(({ address, tunnel, tenants }) => !tenants && tunnel != null && familyOf(address) === 6)
}

/** Whether plain VXLAN between the two is worth a probe. */
export function mayBePlain(catalog: Nodes, a: NodeRecord, b: NodeRecord): boolean {
  if (isNeverPlain(a) || isNeverPlain(b) || familyOf(a.address) !== familyOf(b.address)) return false
  return !clusterPaths(catalog).isMixed || familyOf(a.address) === 4 || !(a.tunnel || b.tunnel)
}

/** What either end has listed about the path between them. */
export function faultsBetween(catalog: Nodes, a: NodeRecord, b: NodeRecord): PathFault[] {
  if (!(a.paths || b.paths) || !findsPaths(catalog)) return []
  return [a.paths?.[b.id], b.paths?.[a.id]].filter((fault) => fault !== undefined)
}

export function isTunnelled(catalog: Nodes, network: Network, a: NodeRecord, b: NodeRecord): boolean {
  if (isSecureAmong(catalog, network, [a, b]) || usesOnlyTunnel(catalog, a) || usesOnlyTunnel(catalog, b)) return true
  if (a.id === b.id) return false
  if (a.displaced || b.displaced || familyOf(a.address) !== familyOf(b.address)) return true
  const canTunnel = a.tunnel != null && b.tunnel != null && familyOf(a.address) === 4
  return canTunnel && faultsBetween(catalog, a, b).some(({ tunnel }) => tunnel === "used")
}

/**
 * The address to which `from` sends VXLAN for `to`; with the same node twice, its source address. Null where the frames
 * need the tunnel and cannot use it: the underlay is never a substitute.
 */
export function vtepOf(catalog: Nodes, network: Network, from: NodeRecord, to: NodeRecord): string | null {
  if (!isTunnelled(catalog, network, from, to)) return to.address
  const hasIpv6Device = familyOf(from.address) === 6 && !isTunnelled(catalog, network, from, from)
  return hasIpv6Device ? null : (to.tunnel?.address ?? null)
}

/** A comparison key of what a node's own VXLAN devices, and the firewall rules of the others, depend on. */
export function addressingOf(catalog: Nodes, node: NodeRecord): string {
  if (usesOnlyTunnel(catalog, node)) return `${node.state} tunnel`
  const tunnelled = familyOf(node.address) === 6 && node.tunnel ? clusterPaths(catalog).limitedTenants : null
  return [node.state, node.address, ...(tunnelled ?? [])].join(" ")
}

/** Whether some frames between these nodes of a network use the tunnel, and the MTU of the narrowest listed path. */
export function pathsAmong(catalog: Nodes, network: Network, nodes: readonly NodeRecord[]) {
  let usesTunnel = isSecureAmong(catalog, network, nodes)
  usesTunnel ||= nodes.some((node) => node.state === "member" && usesOnlyTunnel(catalog, node))
  let narrowest = Number.POSITIVE_INFINITY
  const listing = findsPaths(catalog) ? nodes.filter(({ paths }) => paths) : []
  const byId = new Map(listing.length > 0 ? nodes.map((node) => [node.id, node]) : [])
  for (const node of listing)
    for (const [id, fault] of Object.entries(node.paths!)) {
      const peer = byId.get(id)
      if (!peer) continue
      const isInTunnel = isTunnelled(catalog, network, node, peer)
      usesTunnel ||= isInTunnel
      narrowest = Math.min(narrowest, (isInTunnel ? fault.tunnelMtu : fault.mtu) ?? narrowest)
    }
  return { usesTunnel, narrowest }
}

/** Whether other nodes reach this one at an address that it does not have. Plain VXLAN then often fails. */
export function isForwardedTo(node: NodeRecord): boolean {
  return node.displaced === true || outsideAddresses(node).length > 0
}

/** Whether some frames of the network use the tunnel. */
export function networkUsesTunnel(catalog: Catalog, network: Network & { id: string }): boolean {
  const nodes = [...catalog.nodesOf(network.id)].flatMap((id) => catalog.nodes.get(id) ?? [])
  return pathsAmong(catalog, network, nodes).usesTunnel
}
