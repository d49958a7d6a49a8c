/** The two ends of a trace, or of one leg of it, and the path between them. Pure. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { TraceRequest, TraceTask } from "../../model/diagnostics/trace.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isWireguardClient } from "../../model/endpoint-kind.ts"
import type { NodeRecord } from "../../model/node.ts"
import { mappingsOverlap } from "../../model/port-mapping.ts"
import { judgeOf, type Verdict } from "../../model/rules/verdict.ts"
import { networkMtu } from "../../model/views.ts"
import { WIREGUARD_MTU_BYTES } from "../../model/wireguard/relay.ts"
import { interfaceAddresses } from "../../overlay/services/ports.ts"
import { TRACE_SIZE_MIN_BYTES } from "../../packets/trace-mark.ts"
import type { PingPair } from "../reachability/ping-pairs.ts"

export interface TracePlan extends Pick<TraceTask, "from" | "to" | "ports" | "sizes" | "leg"> {
  path: TraceTask["way"]
  source: EndpointRecord
  target: EndpointRecord | null
  network: NetworkRecord
  /** The node that has the address, on the way by the egress bridge. */
  host?: NodeRecord | undefined
  /** That node is the source's own. */
  isOwnHost: boolean
  /** The size is the user's choice. */
  hasSize: boolean
  /** An endpoint with the address on another network of the same subnet. `isNamed`: the user has asked for that one. */
  twin: { endpoint: EndpointRecord; network: string; isNamed: boolean } | null
}

/** The path that the catalog expects. `namedTwin`: the workload that the user has named, if `pair` has only its address. */
export function planTrace(
  catalog: Catalog,
  request: TraceRequest,
  pair: PingPair,
  namedTwin: EndpointRecord | null,
): TracePlan {
  const { to, onLink, sides } = pair
  const withEgress = [...catalog.endpointsOfWorkload(pair.source.workload)].find(({ egress }) => egress !== null)
  const source = onLink ? pair.source : (withEgress ?? pair.source)
  const network = catalog.networks.get(source.networkId)!
  const owner = sides.to.name === null ? null : (catalog.findEndpoint(sides.to.name) ?? null)
  const twin = namedTwin ?? (onLink && !owner ? ownerOf(catalog.endpoints.values(), to) : null)
  const hasTunnel = isWireguardClient(source) || (owner !== null && isWireguardClient(owner))
  const mtu = Math.min(networkMtu(catalog, network), hasTunnel ? WIREGUARD_MTU_BYTES : Number.POSITIVE_INFINITY)
  const large = request.port === undefined ? [request.size ?? mtu] : []
  const { protocol = "tcp" } = request
  const plan: TracePlan = {
    ...{ source, target: owner, network, path: "overlay", from: sides.from.ip, to, isOwnHost: false },
    ports: request.port === undefined ? null : { called: request.port, inner: request.port, protocol },
    sizes: [...new Set([TRACE_SIZE_MIN_BYTES, ...large])],
    hasSize: request.size !== undefined,
    twin: twin && { endpoint: twin, network: catalog.nameOf("networks", twin.networkId), isNamed: namedTwin !== null },
  }
  return onLink ? plan : byEgress(catalog, plan)
}

/** The plan for the same source and address, by the egress bridge. */
export function byEgress(catalog: Catalog, plan: TracePlan): TracePlan {
  const { source, to, ports } = plan
  const own = catalog.nodes.get(source.nodeId)
  const from = (own && interfaceAddresses(own).find((each) => familyOf(each) === familyOf(to))) ?? own?.address ?? ""
  const host = [source.egress?.gateway, source.egress?.gateway6].includes(to) ? own : nodeAt(catalog, source, to)
  const published = host && ports && publishedAt(catalog, host, to, ports)
  return {
    ...{ ...plan, path: "egress", from, host, target: published?.endpoint ?? null },
    ports: ports && { ...ports, inner: published?.port ?? ports.called },
    isOwnHost: host?.id === source.nodeId,
  }
}

/** Undefined where the rules do not decide: on an open network, for an answer, and for what does not cross the bridge. */
export function verdictOn(catalog: Catalog, plan: TracePlan): Verdict | undefined {
  const { source, target, network, leg } = plan
  if (plan.path !== "overlay" || !target || target.id === source.id || isWayBack(plan)) return undefined
  const { from, to, port } = leg?.packet ?? { ...plan, port: plan.ports?.called ?? null }
  const endOf = (address: string) => ({ address, endpoint: ownerOf([source, target], address) ?? undefined })
  const kind = port === null || !plan.ports ? ({ protocol: "icmp" } as const) : { protocol: plan.ports.protocol, port }
  return judgeOf(catalog, network)?.({ from: endOf(from), to: endOf(to), ...kind })
}

export function isWayBack({ leg }: TracePlan): boolean {
  return leg !== undefined && leg.packet.kind !== "request"
}

/** The first of the endpoints to which ovl has given the address. */
export function ownerOf(endpoints: Iterable<EndpointRecord>, ip: string): EndpointRecord | null {
  return [...endpoints].find((endpoint) => addressesOf(endpoint).some((each) => bareIp(each) === ip)) ?? null
}

function nodeAt(catalog: Catalog, source: EndpointRecord, address: string): NodeRecord | undefined {
  const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  const owners = members.filter((each) => interfaceAddresses(each).includes(address))
  // The address of a node behind NAT is not unique, and identifies it only to itself.
  return owners.find(({ id }) => id === source.nodeId) ?? owners.find(({ nat }) => !nat)
}

/** The endpoint that has published this port at a node's address, and its own port. */
function publishedAt(catalog: Catalog, node: NodeRecord, address: string, ports: NonNullable<TracePlan["ports"]>) {
  const { protocol, called: hostPort } = ports
  const called = { protocol, address, hostPort, count: 1 }
  for (const endpoint of catalog.endpointsOfNode(node.id)) {
    const mapping = endpoint.ports?.find((each) => mappingsOverlap(each, called))
    const hasFamily = familyOf(address) === 4 || endpoint.egress?.ip6
    if (mapping && hasFamily) return { endpoint, port: mapping.port + hostPort - mapping.hostPort }
  }
  return null
}
