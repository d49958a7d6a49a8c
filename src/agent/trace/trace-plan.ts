/** Resolves the names of a trace to its two ends and the path between them. Pure. */
import { OvlError } from "../../base/errors.ts"
import { bareIp, parseIp, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { TraceRequest, TraceTask } from "../../model/diagnostics/trace.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { mappingsOverlap } from "../../model/port-mapping.ts"
import { networkMtu } from "../../model/views.ts"
import { TRACE_SIZE_MIN_BYTES } from "../../packets/trace-mark.ts"
import { type PingPair, pairOf } from "../reachability/ping-pairs.ts"

export interface TracePlan extends Pick<TraceTask, "from" | "to" | "ports" | "sizes"> {
  path: TraceTask["way"]
  source: EndpointRecord
  target: EndpointRecord | null
  network: NetworkRecord
  /** The address is one of the source's own node: its VTEP, or the gateway on the egress bridge. */
  isOwnHost: boolean
  /** The size is the user's choice. */
  hasSize: boolean
  /** An endpoint with the address on another network of the same subnet. `isNamed`: the user has asked for that one. */
  twin: { endpoint: EndpointRecord; network: string; isNamed: boolean } | null
}

/** `catalog` has all endpoints. Errors: those of `pairOf`. */
export function planTrace(catalog: Catalog, request: TraceRequest): TracePlan {
  const { pair, named } = pairOrTwin(catalog, request)
  const { to, onLink, sides } = pair
  const withEgress = [...catalog.endpointsOfWorkload(pair.source.workload)].find(({ egress }) => egress !== null)
  const source = onLink ? pair.source : (withEgress ?? pair.source)
  const network = catalog.networks.get(source.networkId)!
  const vtep = catalog.nodes.get(source.nodeId)?.address ?? ""
  const published = onLink || request.port === undefined ? null : publishedAt(catalog, source, to, request.port)
  const owner = sides.to.name === null ? null : (catalog.findEndpoint(sides.to.name) ?? null)
  const twin = named ?? (onLink && !owner ? catalog.endpoints.values().find((each) => hasAddress(each, to)) : null)
  const large = request.port === undefined ? [request.size ?? networkMtu(catalog, network)] : []
  return {
    source,
    target: published?.endpoint ?? owner,
    network,
    path: onLink ? "overlay" : "egress",
    from: onLink ? sides.from.ip : vtep,
    to,
    ports: request.port === undefined ? null : { called: request.port, inner: published?.port ?? request.port },
    sizes: [...new Set([TRACE_SIZE_MIN_BYTES, ...large])],
    hasSize: request.size !== undefined,
    isOwnHost: [vtep, source.egress?.gateway, source.egress?.gateway6].includes(to),
    twin: twin
      ? { endpoint: twin, network: catalog.networks.get(twin.networkId)?.name ?? "", isNamed: named !== null }
      : null,
  }
}

/** A workload on another network with the same subnet looks like a neighbour, so its address is traced. */
function pairOrTwin(catalog: Catalog, request: TraceRequest): { pair: PingPair; named: EndpointRecord | null } {
  try {
    return { pair: pairOf(catalog, request), named: null }
  } catch (error) {
    const isApart = error instanceof OvlError && error.code === "no_shared_network"
    const named = isApart ? catalog.findEndpoint(request.to) : undefined
    const pair = named?.ip ? pairOf(catalog, { ...request, to: bareIp(named.ip) }) : undefined
    if (named && pair?.onLink) return { pair, named }
    if (error instanceof OvlError) error.message = error.message.replace("cannot ping", "cannot trace")
    throw error
  }
}

function hasAddress(endpoint: EndpointRecord, ip: string): boolean {
  return addressesOf(endpoint).some((each) => bareIp(each) === ip)
}

/** The endpoint that has published this TCP port at a node's address, and its own port. */
function publishedAt(catalog: Catalog, source: EndpointRecord, address: string, hostPort: number) {
  const owners = [...catalog.nodes.values()].filter((each) => each.state === "member" && each.address === address)
  // The address of a node behind NAT is not unique, and identifies it only to itself.
  const node = owners.find(({ id }) => id === source.nodeId) ?? owners.find(({ nat }) => !nat)
  const called = { protocol: "tcp", address, hostPort, count: 1 } as const
  for (const endpoint of node ? catalog.endpointsOfNode(node.id) : []) {
    const mapping = endpoint.ports?.find((each) => mappingsOverlap(each, called))
    if (mapping) return { endpoint, port: mapping.port + hostPort - mapping.hostPort }
  }
  return null
}

/** The subnet of the source's network that has the traced address. */
export function subnetOf({ network, to }: TracePlan): string | undefined {
  return network.subnets.find(({ subnet }) => subnetContains(parseSubnet(subnet), parseIp(to)!))?.subnet
}
