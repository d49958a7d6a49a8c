/** Where this node sends the connections to the published ports of a service. */
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { ANY_IPV6, IPV6_LOOPBACK, type PortMapping } from "../../model/ports/port-mapping.ts"
import {
  type ServicePortState,
  type ServicePortsState,
  type LimitedEntry,
  servicesOn,
  transitPortOf,
  type TransitLinks,
  type TransitState,
} from "../../model/services/ports.ts"
import { nodeAddress, pairAddress, transitMac } from "../../model/services/transit.ts"
import { bucketsOf } from "../../model/services/affinity.ts"
import { NOT_CHECKED } from "../../model/services/members.ts"
import { memberId, type ServiceRecord } from "../../model/services/service.ts"
import { findPort } from "../../model/services/settings.ts"
import { portsInForce, portsOfStandbys } from "../../model/services/stages.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { avoidingBlocked, preferring, type Target, targetsIn } from "./targets.ts"

export interface PortsView {
  nodeId: string
  clusterState: ClusterState
  transit: TransitLinks
  numbers: ReadonlyMap<string, number>
  /**
   * Returns the address at which the host reaches a local member of the service, or null if the host cannot reach it.
   */
  addressOf: (endpoint: EndpointRecord, family: Family) => string | null
  /** Returns the ports of a mapping that programs of the host keep. */
  takenPorts: (mapping: PortMapping) => number[]
  /** Whether this node has seen a local member pass its check. */
  hasPassed: (endpoint: EndpointRecord) => boolean
}

/**
 * Returns the families in which a service's port is published. Like a workload's port, it is published in IPv6 only if
 * the network has IPv6.
 */
export function familiesOf({ vips }: ServiceRecord, { address }: PortMapping): Family[] {
  if (address !== null) return [familyOf(address)]
  return vips.some((vip) => familyOf(vip) === 6) ? [4, 6] : [4]
}

export function desiredServicePorts(tracked: TrackedService, view: PortsView): ServicePortState[] {
  const { service } = tracked
  return view.transit.families.flatMap((family) => {
    const targets = preferring(service, avoidingBlocked(reachableTargets(tracked, family, view), family), view.nodeId)
    const mappings = service.publish.filter((mapping) => familiesOf(service, mapping).includes(family))
    const locals = localsAmong(targets)
    const ports = locals[0]?.isStandby ? portsOfStandbys(service) : portsInForce(service)
    return mappings.map((mapping) => {
      const { protocol, address, hostPort, count } = mapping
      const takenPorts = view.takenPorts(mapping)
      const isOpen = takenPorts.length < count
      return {
        family,
        protocol,
        hostPort,
        count,
        address: translatedAddress(address, view.transit),
        ...(service.publishFrom && { publishFrom: service.publishFrom }),
        isOpen,
        ...(isOpen && takenPorts.length > 0 && { takenPorts }),
        device: view.transit.device,
        transitPort: transitPortOf(service, mapping),
        target: findPort({ ports }, mapping)!.target,
        ...chosen(service, targets, family),
        present: addressesOf(targets),
        usable: addressesOf(targets.filter(({ health }) => health !== "critical")),
      }
    })
  })
}

export function interfaceAddresses({ address, addresses }: NodeRecord): string[] {
  return [address, ...(addresses ?? [])].map(bareIp)
}

/**
 * The port that is probed by entry nodes, which accept connections to published ports, on the network that carries
 * these connections between nodes. No service has it, so the kernel's reset shows that this host is alive.
 */
const PROBED_PORT = { protocol: "tcp", transitPort: 0, count: 1 } as const

/**
 * Describes the other tenant-limited nodes that publish ports of services. `view.transit` must be the secure one of the
 * networks that carry these ports' connections between nodes.
 */
export function limitedEntries(
  view: Pick<PortsView, "nodeId" | "clusterState" | "transit" | "numbers">,
): LimitedEntry[] {
  const { nodeId, clusterState, transit, numbers } = view
  return [...numbers].flatMap(([id, number]) => {
    const node = clusterState.nodes.get(id)!
    const services = node.tenants && id !== nodeId ? servicesOn(clusterState, node) : []
    const transitPorts = services.flatMap((service) =>
      service.publish.map((mapping) => ({
        protocol: mapping.protocol,
        transitPort: transitPortOf(service, mapping),
        count: mapping.count,
      })),
    )
    return (transitPorts.length > 0 ? transit.families : []).map((family) => ({
      pair: pairAddress(transit, family, transit.number, number),
      transitPorts: [...transitPorts, PROBED_PORT],
      addresses: interfaceAddresses(node).filter((address) => familyOf(address) === family),
    }))
  })
}

function translatedAddress(address: string | null, transit: TransitState): string | null {
  if (address === IPV6_LOOPBACK) return loopbackProxyAddress(transit)
  return address === ANY_IPV6 ? null : address
}

/**
 * Returns the address that stands in for ::1, which the kernel cannot translate. The daemon listens on ::1 and connects
 * to this address.
 */
function loopbackProxyAddress(transit: TransitState): string {
  return bareIp(nodeAddress(transit, 6, transit.number))
}

/** Returns the services' ports that the daemon proxies from ::1. */
export function loopbackPorts({ transits, ports }: ServicePortsState): PublishedPort[] {
  return transits.flatMap((transit) => {
    const to6 = loopbackProxyAddress(transit)
    const own = ports.filter(({ family, isOpen, device }) => family === 6 && isOpen && device === transit.device)
    return own
      .filter(({ address }) => address === null || address === to6)
      .map(({ protocol, hostPort, count }) => ({
        protocol,
        address: IPV6_LOOPBACK,
        hostPort,
        port: hostPort,
        count,
        to: to6,
        to6,
      }))
  })
}

interface PortTarget extends Target {
  pair: string
  /** The address at which the host reaches the member, or null for a member on another node. */
  local: string | null
  /** True for a local member that has yet to pass its check, which other nodes may learn first. */
  awaitsCheck?: boolean
}

/** Returns the members of the service that connections can reach from this node. */
function reachableTargets(tracked: TrackedService, family: Family, view: PortsView): PortTarget[] {
  const { service } = tracked
  const { nodeId, clusterState, transit, numbers } = view
  return targetsIn(tracked, family).flatMap((member): PortTarget[] => {
    const { endpoint } = member
    const number = numbers.get(endpoint.nodeId)
    if (number === undefined) return []
    const pair = pairAddress(transit, family, transit.number, number)
    const { unreachable = [] } = clusterState.records("members").get(memberId(service.id, endpoint.id)) ?? {}
    if (endpoint.nodeId === nodeId) {
      const local = view.addressOf(endpoint, family)
      const awaitsCheck = member.output === NOT_CHECKED || (member.health === "critical" && !view.hasPassed(endpoint))
      return local === null ? [] : [{ ...member, pair, local, awaitsCheck }]
    }
    const hasPath = transit.network.peers.has(transitMac(transit, number))
    return hasPath && !unreachable.includes(family) ? [{ ...member, pair, local: null }] : []
  })
}

/**
 * Returns the service's local members that get the connections which entry nodes accept on a published port and send
 * here. Entry nodes learn of a change one after the other, so a node without passing members still serves them from
 * members that are draining or going down, or else from passing standbys.
 */
function localsAmong(targets: readonly PortTarget[]): PortTarget[] {
  const locals = targets.filter(({ local }) => local !== null)
  const choices = [
    locals.filter(({ health }) => health === "passing"),
    locals.filter(({ isReserve, isStandby }) => isReserve && !isStandby),
  ]
  return choices.find(({ length }) => length > 0) ?? locals.filter(({ isReserve }) => isReserve)
}

function chosen(
  { affinity }: ServiceRecord,
  targets: readonly PortTarget[],
  family: Family,
): Pick<ServicePortState, "nodes" | "members" | "hasAffinity" | "awaitsCheck"> {
  // A member's affinity key is its address, the same key as for connections to the service's own address.
  const keyOf = ({ endpoint }: PortTarget) => bareIp((family === 6 && endpoint.ip6) || endpoint.ip!)
  const spread = (some: PortTarget[]) => (affinity ? bucketsOf(some, keyOf) : some)
  return {
    nodes: spread(targets.filter(({ health }) => health === "passing")).map(({ pair }) => pair),
    members: spread(localsAmong(targets)).map(({ local }) => local!),
    ...(affinity && { hasAffinity: true }),
    awaitsCheck: targets.some(({ awaitsCheck }) => awaitsCheck),
  }
}

function addressesOf(targets: readonly PortTarget[]): string[] {
  return [...new Set(targets.flatMap(({ pair, local }) => (local === null ? pair : [pair, local])))]
}

/** Returns the published ports that are new, gone or changed, except ports that have only gained members. */
export function portsWithStaleConnections(
  before: readonly ServicePortState[],
  now: readonly ServicePortState[],
): ServicePortState[] {
  const keyOf = ({
    family,
    protocol,
    address,
    hostPort,
    count,
    transitPort,
    target,
    isOpen,
    takenPorts,
  }: ServicePortState) => [family, protocol, address, hostPort, count, transitPort, target, isOpen, takenPorts].join()
  const rest = new Map(now.map((port) => [keyOf(port), port]))
  const reduced = before.filter((port) => {
    const after = rest.get(keyOf(port))
    rest.delete(keyOf(port))
    return (
      !after || (["present", "usable"] as const).some((list) => !new Set(port[list]).isSubsetOf(new Set(after[list])))
    )
  })
  return [...reduced, ...rest.values()]
}
