/** Computes the paths from this node to the hosts of the service members that it sends connections to. Pure. */
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { vtepOf } from "../../model/tunnel/paths.ts"
import { transitOfNetwork, type TransitState } from "../../model/services/ports.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { gatewayAddress, pairAddress, transitMac } from "../../model/services/transit.ts"
import { vxlanPortOf } from "../../model/tunnel/usage.ts"
import { serviceMac } from "../../overlay/service-networks.ts"
import { nodeNumbers } from "../../overlay/services/transits.ts"
import type { KernelProbe } from "../../packets/kernel-probe.ts"

/**
 * A path to another host. There are at most two per host: one for the plain networks, and one for the secure networks.
 */
export interface PeerPath {
  key: string
  nodeId: string
  /** The address of the VXLAN tunnel endpoint to which frames for the host are sent. */
  vtep: string
  port: number
  /** The ids of the networks whose service members are reached by this path. */
  networkIds: Set<string>
  /**
   * The probes that the host's kernel answers, by VNI. Each is sent as this node's oldest endpoint on that network,
   * which a kernel without a running daemon is most likely to know.
   */
  kernelProbes: Map<number, KernelProbe>
  /**
   * The kernel probe that is sent as this node's newest endpoint on these networks, and that endpoint's creation time.
   */
  newest: { probe: KernelProbe; created: string } | undefined
  /** The creation time of this node's newest endpoint on each network, by network id. */
  newestOfNetwork: Map<string, string>
  /** The members on the host. For a standby only the host is watched, because the standby may have no check. */
  members: { service: ServiceRecord; endpoint: EndpointRecord; isStandby?: true }[]
}

export interface PathsView {
  clusterState: ClusterState
  self: NodeRecord
  services: Iterable<TrackedService>
  /** The transit networks in this node's kernel, which carry connections to published ports between nodes. */
  transits: readonly TransitState[]
}

type Way = Pick<PeerPath, "newest"> & { secure: boolean; vtep: string | null; probes: KernelProbe[] }

export function peerPaths(view: PathsView): PeerPath[] {
  const paths = new Map<string, PeerPath>()
  const findWay = wayFinder(view)
  const ways = new Map<string, Way | undefined>()
  // The way to a node is cached per network and node, so only the kernel probe of the first service is used.
  const wayTo = (service: ServiceRecord, nodeId: string) =>
    ways.getOrInsertComputed(`${service.networkId} ${nodeId} ${service.publish.length > 0}`, () =>
      findWay(service, nodeId),
    )
  const withMembers = [...view.services].filter(({ members, standbys }) => members.length + standbys.length > 0)
  // The oldest service comes first, because a kernel without a running daemon is most likely to know it.
  for (const { service, members, standbys } of withMembers.sort((a, b) => byAge(a.service, b.service)))
    for (const [at, { endpoint }] of [...members, ...standbys].entries()) {
      const { nodeId } = endpoint
      const way = nodeId === view.self.id ? undefined : wayTo(service, nodeId)
      if (!way?.vtep) continue
      const key = `${nodeId} ${way.secure}`
      const path = paths.getOrInsertComputed(key, () => emptyPath(key, nodeId, way))
      path.networkIds.add(service.networkId)
      for (const probe of way.probes) path.kernelProbes.getOrInsert(probe.vni, probe)
      if (way.newest) path.newestOfNetwork.set(service.networkId, way.newest.created)
      if (way.newest && way.newest.created > (path.newest?.created ?? "")) path.newest = way.newest
      path.members.push({ service, endpoint, ...(at >= members.length && { isStandby: true }) })
    }
  return [...paths.values()]
}

function emptyPath(key: string, nodeId: string, way: Way): PeerPath {
  const place = { key, nodeId, vtep: way.vtep!, port: vxlanPortOf(way) }
  return {
    ...place,
    networkIds: new Set(),
    kernelProbes: new Map(),
    newest: undefined,
    newestOfNetwork: new Map(),
    members: [],
  }
}

/**
 * Returns a function that finds how this node reaches a service's members on another node: over the service's network
 * if this node has an endpoint there, and over the transit network if the service publishes ports.
 */
function wayFinder({ clusterState, self, transits }: PathsView) {
  const own = Map.groupBy(clusterState.endpointsOfNode(self.id).toSorted(byAge), ({ networkId }) => networkId)
  const numbers = transits.length > 0 ? nodeNumbers(clusterState) : new Map<string, number>()
  const byTransit = (service: ServiceRecord, network: NetworkRecord, node: NodeRecord): Way | undefined => {
    if (service.publish.length === 0) return undefined
    const transit = transits.find(({ id }) => id === transitOfNetwork(clusterState, network).id)
    const number = numbers.get(node.id)
    if (!transit || number === undefined) return undefined
    const vtep = vtepOf(clusterState, transit, self, node)
    return { secure: transit.secure, vtep, probes: [transitProbe(transit, number)], newest: undefined }
  }
  return (service: ServiceRecord, nodeId: string): Way | undefined => {
    const network = clusterState.networks.get(service.networkId)
    const node = clusterState.nodes.get(nodeId)
    if (!network || node?.state !== "member") return undefined
    const endpoints = own.get(network.id)
    const published = byTransit(service, network, node)
    if (!endpoints) return published
    const ip = service.vips[0]!
    const vtep = vtepOf(clusterState, network, self, node)
    const probeFrom = ({ mac }: EndpointRecord): KernelProbe => ({
      vni: network.vni,
      source: { mac, ip },
      destination: { mac: serviceMac(service), ip },
    })
    const probes = [probeFrom(endpoints[0]!), ...(published?.secure === network.secure ? published.probes : [])]
    const last = endpoints.at(-1)!
    return { secure: network.secure, vtep, probes, newest: { probe: probeFrom(last), created: last.created } }
  }
}

function transitProbe(transit: TransitState, number: number): KernelProbe {
  return {
    vni: transit.vni,
    source: { mac: transitMac(transit, transit.number), ip: gatewayAddress(transit, 4) },
    destination: { mac: transitMac(transit, number), ip: pairAddress(transit, 4, transit.number, number) },
  }
}

function byAge(a: { created: string }, b: { created: string }): number {
  return a.created < b.created ? -1 : 1
}
