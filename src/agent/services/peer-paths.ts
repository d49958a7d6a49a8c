/** The paths from this node to the hosts of the members that it sends connections to. Pure. */
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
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
  /** By the id of each network whose members the path leads to. */
  kernelProbes: Map<string, KernelProbe>
  members: { service: ServiceRecord; endpoint: EndpointRecord }[]
}

export interface PathsView {
  catalog: Catalog
  self: NodeRecord
  services: Iterable<TrackedService>
  /** Those in this node's kernel. */
  transits: readonly TransitState[]
}

type Way = { secure: boolean; vtep: string | null; probe: KernelProbe }

export function peerPaths(view: PathsView): PeerPath[] {
  const paths = new Map<string, PeerPath>()
  const wayTo = wayFinder(view)
  // A kernel without a daemon is most likely to have the oldest service of a network, and the oldest endpoint.
  for (const { service, members } of [...view.services].sort((a, b) => byAge(a.service, b.service)))
    for (const { endpoint } of members) {
      const { nodeId } = endpoint
      const way = nodeId === view.self.id ? undefined : wayTo(service, nodeId)
      if (!way?.vtep) continue
      const key = `${nodeId} ${way.secure}`
      const fresh = { key, nodeId, vtep: way.vtep, port: vxlanPortOf(way), kernelProbes: new Map(), members: [] }
      const path = paths.getOrInsert(key, fresh)
      path.kernelProbes.getOrInsert(service.networkId, way.probe)
      path.members.push({ service, endpoint })
    }
  return [...paths.values()]
}

/** By the service's network if this node has an endpoint there, else by the transit of its published ports. */
function wayFinder({ catalog, self, transits }: PathsView) {
  const own = Map.groupBy(catalog.endpointsOfNode(self.id).toSorted(byAge), ({ networkId }) => networkId)
  const numbers = transits.length > 0 ? nodeNumbers(catalog) : new Map<string, number>()
  return (service: ServiceRecord, nodeId: string): Way | undefined => {
    const [network, node] = [catalog.networks.get(service.networkId), catalog.nodes.get(nodeId)]
    if (!network || node?.state !== "member") return undefined
    const mac = own.get(network.id)?.[0]?.mac
    if (mac) {
      const ip = service.vips[0]!
      const probe = { vni: network.vni, source: { mac, ip }, destination: { mac: serviceMac(service), ip } }
      return { secure: network.secure, vtep: vtepOf(catalog, network, self, node), probe }
    }
    // The other nodes drop what a limited node sends to any but its tenants' ports.
    if (service.publish.length === 0 || self.tenants) return undefined
    const transit = transits.find(({ id }) => id === transitOfNetwork(catalog, network).id)
    const number = numbers.get(nodeId)
    if (!transit || number === undefined) return undefined
    return { secure: transit.secure, vtep: vtepOf(catalog, transit, self, node), probe: transitProbe(transit, number) }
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
