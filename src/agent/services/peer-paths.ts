/** The paths from this node to the hosts of the members that it sends connections to. Pure. */
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { knowsFeature } from "../../model/features.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { NodeRecord } from "../../model/node.ts"
import { vtepOf } from "../../model/paths.ts"
import { transitOfNetwork, type TransitState } from "../../model/services/ingress.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { gatewayAddress, pairAddress, transitMac } from "../../model/services/transit.ts"
import { vxlanPortOf } from "../../model/tunnel/usage.ts"
import { serviceMac } from "../../overlay/service-networks.ts"
import { nodeNumbers } from "../../overlay/services/transits.ts"
import type { KernelProbe } from "../../packets/kernel-probe.ts"

/** A host has at most two: the plain networks share one, and so do the secure ones. */
export interface PeerPath {
  key: string
  nodeId: string
  /** Where the frames go. */
  vtep: string
  port: number
  /** Those whose members the path leads to. */
  networkIds: Set<string>
  /** By VNI. From the oldest endpoint there, which a kernel without a daemon is most likely to have. */
  kernelProbes: Map<number, KernelProbe>
  /** From this node's newest endpoint on these networks. */
  newest: { probe: KernelProbe; created: string } | undefined
  /** When this node's newest endpoint on each was created. */
  newestOfNetwork: Map<string, string>
  members: { service: ServiceRecord; endpoint: EndpointRecord }[]
}

export interface PathsView {
  catalog: Catalog
  self: NodeRecord
  services: Iterable<TrackedService>
  /** Those in this node's kernel. */
  transits: readonly TransitState[]
}

type Way = Pick<PeerPath, "newest"> & { secure: boolean; vtep: string | null; probes: KernelProbe[] }

export function peerPaths(view: PathsView): PeerPath[] {
  const paths = new Map<string, PeerPath>()
  const [findWay, ways] = [wayFinder(view), new Map<string, Way | undefined>()]
  // Only the first service's probe is used.
  const wayTo = (service: ServiceRecord, nodeId: string) =>
    ways.getOrInsertComputed(`${service.networkId} ${nodeId} ${service.publish.length > 0}`, () =>
      findWay(service, nodeId),
    )
  // A kernel without a daemon is most likely to have the oldest service of a network.
  for (const { service, members } of [...view.services].sort((a, b) => byAge(a.service, b.service)))
    for (const { endpoint } of members) {
      const { nodeId } = endpoint
      const way = nodeId === view.self.id ? undefined : wayTo(service, nodeId)
      if (!way?.vtep) continue
      const key = `${nodeId} ${way.secure}`
      const path = paths.getOrInsertComputed(key, () => emptyPath(key, nodeId, way))
      path.networkIds.add(service.networkId)
      for (const probe of way.probes) path.kernelProbes.getOrInsert(probe.vni, probe)
      if (way.newest) path.newestOfNetwork.set(service.networkId, way.newest.created)
      if (way.newest && way.newest.created > (path.newest?.created ?? "")) path.newest = way.newest
      path.members.push({ service, endpoint })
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

/** By the service's network if this node has an endpoint there, and by the transit of its published ports. */
function wayFinder({ catalog, self, transits }: PathsView) {
  const own = Map.groupBy(catalog.endpointsOfNode(self.id).toSorted(byAge), ({ networkId }) => networkId)
  const numbers = transits.length > 0 ? nodeNumbers(catalog) : new Map<string, number>()
  const byTransit = (service: ServiceRecord, network: NetworkRecord, node: NodeRecord): Way | undefined => {
    if (service.publish.length === 0) return undefined
    // An older node drops the probe, and would count as dead.
    if (self.tenants && !knowsFeature(node.version, "limited_probes")) return undefined
    const transit = transits.find(({ id }) => id === transitOfNetwork(catalog, network).id)
    const number = numbers.get(node.id)
    if (!transit || number === undefined) return undefined
    const vtep = vtepOf(catalog, transit, self, node)
    return { secure: transit.secure, vtep, probes: [transitProbe(transit, number)], newest: undefined }
  }
  return (service: ServiceRecord, nodeId: string): Way | undefined => {
    const [network, node] = [catalog.networks.get(service.networkId), catalog.nodes.get(nodeId)]
    if (!network || node?.state !== "member") return undefined
    const [endpoints, published] = [own.get(network.id), byTransit(service, network, node)]
    if (!endpoints) return published
    const [ip, vtep] = [service.vips[0]!, vtepOf(catalog, network, self, node)]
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
