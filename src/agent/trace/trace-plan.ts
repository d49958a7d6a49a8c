/** The two ends of a trace, or of one leg of it, and the path between them. Pure. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { TraceRequest, TraceTask } from "../../model/diagnostics/trace.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { mappingsOverlap } from "../../model/ports/port-mapping.ts"
import { judgeOf, type Verdict } from "../../model/rules/verdict.ts"
import { networkMtu } from "../../model/views.ts"
import { mtuToClient } from "../../model/wireguard/client-mtu.ts"
import { interfaceAddresses } from "../../overlay/services/ports.ts"
import { TRACE_SIZE_MIN_BYTES } from "../../packets/trace-mark.ts"
import type { PingPair } from "../reachability/ping-pairs.ts"
import type { EgressConnection } from "../../model/rules/egress.ts"

export interface TracePlan extends Pick<TraceTask, "from" | "to" | "ports" | "sizes" | "leg"> {
  path: TraceTask["way"]
  source: EndpointRecord
  target: EndpointRecord | null
  network: NetworkRecord
  /** The node that has the destination address. It is set only for a path through the egress bridge. */
  host?: NodeRecord
  /** Whether `host` is the source's own node. */
  isOwnHost: boolean
  /** Whether the user has chosen the packet size. */
  hasSize: boolean
  /**
   * An endpoint that has the destination address on another network with the same subnet. `isNamed` is true if the user
   * has named that endpoint as the destination.
   */
  twin: { endpoint: EndpointRecord; network: string; isNamed: boolean } | null
}

/**
 * Plans the path that the cluster state predicts. `namedTwin` is the endpoint that the user has named, if it is on
 * another network with the same subnet and `pair` therefore has only its address.
 */
export function planTrace(
  clusterState: ClusterState,
  request: TraceRequest,
  pair: PingPair,
  namedTwin: EndpointRecord | null,
): TracePlan {
  const { to, onLink, sides } = pair
  const withEgress = [...clusterState.endpointsOfWorkload(pair.source.workload)].find(({ egress }) => egress !== null)
  const source = onLink ? pair.source : (withEgress ?? pair.source)
  const network = clusterState.networks.get(source.networkId)!
  const owner = sides.to.name === null ? null : (clusterState.findEndpoint(sides.to.name) ?? null)
  const twin = namedTwin ?? (onLink && !owner ? ownerOf(clusterState.endpoints.values(), to) : null)
  const tunnelMtus = [source, owner ?? []]
    .flat()
    .filter(isWireguardClient)
    .map((client) => mtuToClient(clusterState, network, client))
  const mtu = Math.min(networkMtu(clusterState, network), ...tunnelMtus)
  const large = request.port === undefined ? [request.size ?? mtu] : []
  const { protocol = "tcp" } = request
  const plan: TracePlan = {
    source,
    target: owner,
    network,
    path: "overlay",
    from: sides.from.ip,
    to,
    isOwnHost: false,
    ports: request.port === undefined ? null : { called: request.port, inner: request.port, protocol },
    sizes: [...new Set([TRACE_SIZE_MIN_BYTES, ...large])],
    hasSize: request.size !== undefined,
    twin: twin && {
      endpoint: twin,
      network: clusterState.nameOf("networks", twin.networkId),
      isNamed: namedTwin !== null,
    },
  }
  return onLink ? plan : byEgress(clusterState, plan)
}

/** Returns the plan for the same source and address, but through the egress bridge. */
export function byEgress(clusterState: ClusterState, plan: TracePlan): TracePlan {
  const { source, to, ports } = plan
  const own = clusterState.nodes.get(source.nodeId)
  const from = (own && interfaceAddresses(own).find((each) => familyOf(each) === familyOf(to))) ?? own?.address ?? ""
  const host = [source.egress?.gateway, source.egress?.gateway6].includes(to) ? own : nodeAt(clusterState, source, to)
  const published = host && ports && publishedAt(clusterState, host, to, ports)
  return {
    ...plan,
    path: "egress",
    from,
    host,
    target: published?.endpoint ?? null,
    ports: ports && { ...ports, inner: published?.port ?? ports.called },
    isOwnHost: host?.id === source.nodeId,
  }
}

/**
 * Returns what the rules of a closed network say about the packet. Returns undefined where no rules apply: on an open
 * network, for an answer, and for a packet that does not cross the bridge.
 */
export function verdictOn(clusterState: ClusterState, plan: TracePlan): Verdict | undefined {
  const { source, target, network, leg } = plan
  if (plan.path !== "overlay" || !target || target.id === source.id || isWayBack(plan)) return undefined
  const { from, to, port } = leg?.packet ?? { ...plan, port: plan.ports?.called ?? null }
  const endOf = (address: string) => ({ address, endpoint: ownerOf([source, target], address) ?? undefined })
  const kind = port === null || !plan.ports ? ({ protocol: "icmp" } as const) : { protocol: plan.ports.protocol, port }
  return judgeOf(clusterState, network)?.({ from: endOf(from), to: endOf(to), ...kind })
}

/** Returns the connection that the packet opens through the egress of its node, or null if it opens none. */
export function egressConnectionOf(plan: TracePlan): EgressConnection | null {
  const { path, to: address, ports } = plan
  if (path !== "egress" || isWayBack(plan)) return null
  return ports ? { address, protocol: ports.protocol, port: ports.called } : { address, protocol: "icmp" }
}

export function isWayBack({ leg }: TracePlan): boolean {
  return leg !== undefined && leg.packet.kind !== "request"
}

/** Returns the first of the endpoints to which ovl has given the address, or null. */
export function ownerOf(endpoints: Iterable<EndpointRecord>, ip: string): EndpointRecord | null {
  return [...endpoints].find((endpoint) => addressesOf(endpoint).some((each) => bareIp(each) === ip)) ?? null
}

function nodeAt(clusterState: ClusterState, source: EndpointRecord, address: string): NodeRecord | undefined {
  const members = memberNodes(clusterState.nodes)
  const owners = members.filter((each) => interfaceAddresses(each).includes(address))
  // The address of a node behind NAT is not unique, so it identifies that node only in the node's own traces.
  return owners.find(({ id }) => id === source.nodeId) ?? owners.find(({ nat }) => !nat)
}

/** Returns the endpoint that has published the port at a node's address, and the port inside its workload. */
function publishedAt(
  clusterState: ClusterState,
  node: NodeRecord,
  address: string,
  ports: NonNullable<TracePlan["ports"]>,
) {
  const { protocol, called: hostPort } = ports
  const called = { protocol, address, hostPort, count: 1 }
  for (const endpoint of clusterState.endpointsOfNode(node.id)) {
    const mapping = endpoint.ports?.find((each) => mappingsOverlap(each, called))
    const hasFamily = familyOf(address) === 4 || endpoint.egress?.ip6
    if (mapping && hasFamily) return { endpoint, port: mapping.port + hostPort - mapping.hostPort }
  }
  return null
}
