/**
 * How a host finds a service in Consul's catalog. Networks may have the same subnet, so a host is given only addresses
 * that it can reach: the members' addresses if it is on their network, else the published port.
 */
import { familyOf } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { isHost } from "../endpoints/endpoint-kind.ts"
import type { NodeRecord } from "../nodes/node.ts"
import { ANY_IPV6 } from "../ports/port-mapping.ts"
import type { Listing, ServiceRecord, ServiceView } from "./service.ts"

/** Returns what Consul's catalog lists of the service for a caller that is on the networks `attached`. */
export function listingOf({ networkId, publish }: ServiceRecord, attached: readonly string[]): Listing {
  if (attached.includes(networkId)) return "members"
  return publish.length > 0 ? "published" : "none"
}

export function listingView(
  clusterState: ClusterState,
  service: ServiceRecord,
  nodeId: string,
): ServiceView["catalog"] {
  const attached = clusterState.endpointsOfNode(nodeId).flatMap((each) => (isHost(each) ? each.networkId : []))
  const listing = listingOf(service, attached)
  if (listing !== "none") return { listing }
  const network = clusterState.nameOf("networks", service.networkId)
  const { port, protocol } = service.ports[0]!
  const mapping = `HOSTPORT:${port}${protocol === "udp" ? "/udp" : ""}`
  const publish = service.fromLabels
    ? `, or add the label ovl.service.publish=${mapping}`
    : ` or \`ovl service update ${service.name}.${network} -p ${mapping}\``
  const mayPublish = !clusterState.networks.get(service.networkId)?.internal
  const ways = `\`ovl attach --network ${network} --host\`${mayPublish ? publish : ""}`
  return { listing, hint: `this host cannot reach the service, so Consul's catalog omits it here; run ${ways}` }
}

/**
 * The address at which `host` reaches the first published port for the members of `node`; null if there is none. Every
 * node has the port, so the host stands in for a node behind NAT.
 */
export function publishedAddress({ publish, vips }: ServiceRecord, node: NodeRecord, host: NodeRecord): string | null {
  const { address } = publish[0]!
  if (address !== null && address !== ANY_IPV6) return address
  const entry = node.nat || node.displaced ? host : node
  const families = (address ? [address] : vips).map(familyOf)
  return [entry.address, ...(entry.addresses ?? [])].find((each) => families.includes(familyOf(each))) ?? null
}
