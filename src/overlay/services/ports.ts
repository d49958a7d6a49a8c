/** Where this node sends the connections to the published ports of a service. */
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import type { NodeRecord } from "../../model/node.ts"
import { ANY_IPV6, IPV6_LOOPBACK, type PortMapping } from "../../model/port-mapping.ts"
import {
  type IngressPort,
  type IngressState,
  type LimitedEntry,
  servicesOn,
  transitPortOf,
  type TransitLinks,
  type TransitState,
} from "../../model/services/ingress.ts"
import { nodeAddress, pairAddress, transitMac } from "../../model/services/transit.ts"
import { bucketsOf } from "../../model/services/affinity.ts"
import { NOT_CHECKED } from "../../model/services/members.ts"
import { memberId, type ServiceRecord } from "../../model/services/service.ts"
import { findPort } from "../../model/services/settings.ts"
import { portsInForce, portsOfStandbys } from "../../model/services/stages.ts"
import type { TrackedService } from "../../model/services/tracker.ts"
import { preferring, type Target, targetsIn } from "./targets.ts"

export interface PortsView {
  nodeId: string
  catalog: Catalog
  transit: TransitLinks
  numbers: ReadonlyMap<string, number>
  /** The address at which the host reaches a local member; null if it does not. */
  addressOf: (endpoint: EndpointRecord, family: Family) => string | null
  isOpen: (mapping: PortMapping) => boolean
}

/** As for a workload, a port is published in IPv6 only where the network has it. */
export function familiesOf({ vips }: ServiceRecord, { address }: PortMapping): Family[] {
  if (address !== null) return [familyOf(address)]
  return vips.some((vip) => familyOf(vip) === 6) ? [4, 6] : [4]
}

export function ingressPorts(tracked: TrackedService, view: PortsView): IngressPort[] {
  const { service } = tracked
  return view.transit.families.flatMap((family) => {
    const targets = preferring(service, reachableTargets(tracked, family, view), view.nodeId)
    const mappings = service.publish.filter((mapping) => familiesOf(service, mapping).includes(family))
    const locals = localsAmong(targets)
    const ports = locals[0]?.isStandby ? portsOfStandbys(service) : portsInForce(service)
    return mappings.map((mapping) => {
      const { protocol, address, hostPort } = mapping
      return {
        ...{ family, protocol, hostPort, address: translatedAddress(address, view.transit) },
        isOpen: view.isOpen(mapping),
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

/** No service has it, so the kernel's reset shows an entry node that this host lives. */
const PROBED_PORT = { protocol: "tcp", transitPort: 0 } as const

/** The other limited nodes that have published ports. `transit` is the secure one. */
export function limitedEntries(view: Pick<PortsView, "nodeId" | "catalog" | "transit" | "numbers">): LimitedEntry[] {
  const { nodeId, catalog, transit, numbers } = view
  return [...numbers].flatMap(([id, number]) => {
    const node = catalog.nodes.get(id)!
    const services = node.tenants && id !== nodeId ? servicesOn(catalog, node) : []
    const transitPorts = services.flatMap((service) =>
      service.publish.map((mapping) => ({ protocol: mapping.protocol, transitPort: transitPortOf(service, mapping) })),
    )
    return (transitPorts.length > 0 ? transit.families : []).map((family) => ({
      pair: pairAddress(transit, family, transit.number, number),
      transitPorts: [...transitPorts, PROBED_PORT],
      addresses: interfaceAddresses(node).filter((address) => familyOf(address) === family),
    }))
  })
}

function translatedAddress(address: string | null, transit: TransitState): string | null {
  if (address === IPV6_LOOPBACK) return relayAddress(transit)
  return address === ANY_IPV6 ? null : address
}

/** The kernel cannot translate ::1. The daemon listens there, and connects to this address. */
function relayAddress(transit: TransitState): string {
  return bareIp(nodeAddress(transit, 6, transit.number))
}

/** The ports that the daemon relays from ::1. */
export function loopbackPorts({ transits, ports }: IngressState): PublishedPort[] {
  return transits.flatMap((transit) => {
    const to6 = relayAddress(transit)
    const own = ports.filter(({ family, isOpen, device }) => family === 6 && isOpen && device === transit.device)
    return own
      .filter(({ address }) => address === null || address === to6)
      .map(({ protocol, hostPort }) => ({
        protocol,
        address: IPV6_LOOPBACK,
        hostPort,
        port: hostPort,
        count: 1,
        to: to6,
        to6,
      }))
  })
}

interface PortTarget extends Target {
  pair: string
  /** Null for a member of another node. */
  local: string | null
}

/** The members that connections can reach from this node. */
function reachableTargets(tracked: TrackedService, family: Family, view: PortsView): PortTarget[] {
  const [{ service }, { nodeId, catalog, transit, numbers }] = [tracked, view]
  return targetsIn(tracked, family).flatMap((member): PortTarget[] => {
    const { endpoint } = member
    const number = numbers.get(endpoint.nodeId)
    if (number === undefined) return []
    const pair = pairAddress(transit, family, transit.number, number)
    if (endpoint.nodeId === nodeId) {
      const local = view.addressOf(endpoint, family)
      return local === null ? [] : [{ ...member, pair, local }]
    }
    const { unreachable = [] } = catalog.records("members").get(memberId(service.id, endpoint.id)) ?? {}
    const hasPath = transit.network.peers.has(transitMac(transit, number))
    return hasPath && !unreachable.includes(family) ? [{ ...member, pair, local: null }] : []
  })
}

/** Entry nodes learn of a change one after the other, so a node without passing members still serves them. */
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
): Pick<IngressPort, "nodes" | "members" | "hasAffinity" | "awaitsCheck"> {
  // As for the service's address.
  const keyOf = ({ endpoint }: PortTarget) => bareIp((family === 6 && endpoint.ip6) || endpoint.ip!)
  const spread = (some: PortTarget[]) => (affinity ? bucketsOf(some, keyOf) : some)
  return {
    nodes: spread(targets.filter(({ health }) => health === "passing")).map(({ pair }) => pair),
    members: spread(localsAmong(targets)).map(({ local }) => local!),
    ...(affinity && { hasAffinity: true }),
    awaitsCheck: targets.some(({ local, output }) => local !== null && output === NOT_CHECKED),
  }
}

function addressesOf(targets: readonly PortTarget[]): string[] {
  return [...new Set(targets.flatMap(({ pair, local }) => (local === null ? pair : [pair, local])))]
}

/** The ports that are new, gone or changed, without those that have only gained members. */
export function portsWithStaleConnections(before: readonly IngressPort[], now: readonly IngressPort[]): IngressPort[] {
  const keyOf = ({ family, protocol, address, hostPort, transitPort, target, isOpen }: IngressPort) =>
    [family, protocol, address, hostPort, transitPort, target, isOpen].join()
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
