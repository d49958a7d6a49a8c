/**
 * Checks and allocates the published ports of services. A service's published port is open on every node, so no other
 * service and no endpoint may publish the same port. A limited node opens only the ports of its own tenants' services.
 */
import { PORT_MAX, VNI_FIRST, VNI_MAX } from "../../base/limits.ts"
import { hasFamily } from "../../model/addresses/network-subnets.ts"
import * as keys from "../../model/store/keys.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { isIpv6Only, type PortMapping, portTaken } from "../../model/ports/port-mapping.ts"
import { hostPortKey, transitPortOf } from "../../model/services/ports.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { RANGED_PORTS_MAX, rangedPorts, serviceInvalid } from "../../model/services/settings.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { vnisExhausted } from "../networks/errors.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { nodeName } from "../nodes/nodes.ts"
import { readRecord } from "../records.ts"
import type { Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"
import { heldBy } from "./holders.ts"
import { EndpointPorts, ServicePorts } from "./port-indexes.ts"

/** The limit on the published ports of all services together. Every node has rules for each of these ports. */
export const PUBLISHED_PORTS_MAX = 1_024

/**
 * Checks that the service's network can publish ports, and that the ports are free. Errors: service_invalid (usage),
 * port_taken (conflict).
 */
export function checkPublishable(store: Records, network: NetworkRecord, { id, name, publish }: ServiceRecord): void {
  if (publish.length === 0) return
  if (network.internal)
    throw serviceInvalid(
      `service ${name}`,
      `network ${network.name} is internal and publishes no ports`,
      "leave out -p",
    )
  if (publish.some(isIpv6Only) && !hasFamily(network.subnets, 6))
    throw serviceInvalid(`service ${name}`, `network ${network.name} has no IPv6 subnet`, "publish on an IPv4 address")
  checkNotOfServices(store, publish, (service) => service.id !== id)
  for (const { mapping, owner } of indexOf(store, EndpointPorts).overlapping(publish)) {
    const endpoint = readRecord(store, "endpoints", owner)
    if (endpoint && mayServe(nodeRecords(store).get(endpoint.nodeId) ?? {}, network.tenant))
      throw portTaken(mapping, `${endpoint.name} on ${nodeName(store, endpoint.nodeId)}`)
  }
}

/**
 * Checks that no service publishes one of an endpoint's ports on the endpoint's node. Errors: port_taken (conflict).
 */
export function checkFreeOnNode(store: Records, mappings: readonly PortMapping[], nodeId: string): void {
  const node = nodeRecords(store).get(nodeId) ?? {}
  const tenantOf = ({ networkId }: ServiceRecord) => readRecord(store, "networks", networkId)?.tenant ?? ""
  checkNotOfServices(store, mappings, (service) => mayServe(node, tenantOf(service)))
}

function checkNotOfServices(
  store: Records,
  mappings: readonly PortMapping[],
  counts: (service: ServiceRecord) => boolean,
) {
  for (const { mapping, owner } of indexOf(store, ServicePorts).overlapping(mappings))
    if (counts(owner)) throw heldBy(owner, portTaken(mapping, `service ${owner.name}`))
}

/**
 * Returns the VNI that carries connections to the published ports of services between nodes. Returns undefined while no
 * service publishes a port.
 */
export function transitVni(store: Records): number | undefined {
  const [first] = indexOf(store, ServicePorts).services.values()
  return first?.transit?.vni
}

/**
 * Chooses the VNI and the transit ports by which connections to a service's published ports travel between nodes. A
 * transit port equals the host port, unless a mapping of the same port on another address already uses that number. A
 * transit port does not change while its port stays published. Call `checkPublishable` first. Errors: service_invalid
 * (usage), vnis_exhausted (conflict).
 */
export function chooseTransit(store: Records, { id, name, publish }: ServiceRecord): ServiceRecord["transit"] {
  if (publish.length === 0) return undefined
  const published = indexOf(store, ServicePorts)
  const before = published.services.get(id)
  const present = new Map(before?.publish.map((mapping) => [hostPortKey(mapping), transitPortOf(before, mapping)]))
  if (published.count - present.size + publish.length > PUBLISHED_PORTS_MAX)
    throw serviceInvalid(`service ${name}`, `services publish at most ${PUBLISHED_PORTS_MAX} ports`, "publish fewer")
  if (published.ranged - rangedPorts(before?.publish ?? []) + rangedPorts(publish) > RANGED_PORTS_MAX)
    throw serviceInvalid(
      `service ${name}`,
      `services publish at most ${RANGED_PORTS_MAX} ports in ranges`,
      "publish fewer",
    )
  const own = { tcp: new Set<number>(), udp: new Set<number>() }
  const reserve = ({ protocol, count }: PortMapping, first: number | undefined) => {
    if (first !== undefined) for (let port = first; port < first + count; port++) own[protocol].add(port)
  }
  for (const mapping of publish) reserve(mapping, present.get(hostPortKey(mapping)))
  const moved = publish.flatMap((mapping) => {
    const { protocol, hostPort } = mapping
    const isTaken = (port: number) =>
      own[protocol].has(port) || (published.transitPorts[protocol].get(port) ?? id) !== id
    const transitPort = present.get(hostPortKey(mapping)) ?? freeTransitPort(mapping, isTaken)
    reserve(mapping, transitPort)
    return transitPort === hostPort ? [] : [[hostPortKey(mapping), transitPort]]
  })
  return { vni: transitVni(store) ?? freeVni(store), slots: Object.fromEntries(moved) }
}

/** Returns the start of a free range of transit ports: the mapping's own, or else the highest. Errors: port_taken. */
function freeTransitPort(mapping: PortMapping, isTaken: (port: number) => boolean): number {
  const { hostPort, count } = mapping
  if (!Array.from({ length: count }, (_, at) => hostPort + at).some(isTaken)) return hostPort
  let free = 0
  for (let port = PORT_MAX; port > 0; port--) {
    free = isTaken(port) ? 0 : free + 1
    if (free === count) return port
  }
  throw portTaken(mapping, "a service at another address, and no range of that length is free between the nodes")
}

/**
 * Picks the VNI that carries connections to published ports between nodes: the highest free VNI below the range that
 * ovl allocates to networks, or the highest free VNI of all if networks have requested every lower VNI. All tenants
 * share this VNI, so the VNIs that nodes limited to tenants report as used are ignored.
 */
function freeVni(store: Records): number {
  const foreign = new Set([...nodeRecords(store).values()].flatMap((node) => (!node.tenants && node.usedVnis) || []))
  for (const last of [VNI_FIRST - 1, VNI_MAX])
    for (let vni = last; vni > 0; vni--) if (!foreign.has(vni) && !store.get(keys.vniKey(vni))) return vni
  throw vnisExhausted()
}
