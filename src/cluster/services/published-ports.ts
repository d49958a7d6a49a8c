/**
 * A service's published port is on every node, so it excludes that port for other services and for all endpoints. A
 * limited node has only the ports of its tenants.
 */
import { PORT_MAX, VNI_FIRST, VNI_MAX } from "../../base/limits.ts"
import * as keys from "../../model/keys.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isIpv6Only, type PortMapping, portTaken } from "../../model/port-mapping.ts"
import { hostPortKey, transitPortOf } from "../../model/services/ingress.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { serviceInvalid } from "../../model/services/settings.ts"
import { mayServe } from "../../model/tenant.ts"
import { vnisExhausted } from "../networks/errors.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { nodeName } from "../nodes/nodes.ts"
import { readRecord } from "../records.ts"
import type { Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"
import { EndpointPorts, ServicePorts } from "./port-indexes.ts"

/** Of all services. Every node has rules for each. */
export const PUBLISHED_PORTS_MAX = 1_024

/** Errors: service_invalid (usage), port_taken (conflict). */
export function checkPublishable(store: Records, network: NetworkRecord, { id, name, publish }: ServiceRecord): void {
  if (publish.length === 0) return
  if (network.internal)
    throw serviceInvalid(
      `service ${name}`,
      `network ${network.name} is internal and publishes no ports`,
      "leave out -p",
    )
  if (publish.some(isIpv6Only) && !network.subnets.some(({ subnet }) => subnet.includes(":")))
    throw serviceInvalid(`service ${name}`, `network ${network.name} has no IPv6 subnet`, "publish on an IPv4 address")
  checkNotOfServices(store, publish, (service) => service.id !== id)
  for (const { mapping, owner } of indexOf(store, EndpointPorts).overlapping(publish)) {
    const endpoint = readRecord(store, "endpoints", owner)
    if (endpoint && mayServe(nodeRecords(store).get(endpoint.nodeId) ?? {}, network.tenant))
      throw portTaken(mapping, `${endpoint.name} on ${nodeName(store, endpoint.nodeId)}`)
  }
}

/** For the ports of an endpoint. Errors: port_taken (conflict). */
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
    if (counts(owner)) throw portTaken(mapping, `service ${owner.name}`)
}

/** Undefined while no service is published. */
export function transitVni(store: Records): number | undefined {
  const [first] = indexOf(store, ServicePorts).services.values()
  return first?.transit?.vni
}

/**
 * Call `checkPublishable` first. A transit port is the host's port, unless the same port of another address has it.
 * It stays while its port is published. Errors: service_invalid (usage), vnis_exhausted (conflict).
 */
export function chooseTransit(store: Records, { id, name, publish }: ServiceRecord): ServiceRecord["transit"] {
  if (publish.length === 0) return undefined
  const published = indexOf(store, ServicePorts)
  const before = published.services.get(id)
  const present = new Map(before?.publish.map((mapping) => [hostPortKey(mapping), transitPortOf(before, mapping)]))
  if (published.count - present.size + publish.length > PUBLISHED_PORTS_MAX)
    throw serviceInvalid(`service ${name}`, `services publish at most ${PUBLISHED_PORTS_MAX} ports`, "publish fewer")
  const own = { tcp: new Set<number | undefined>(), udp: new Set<number | undefined>() }
  for (const mapping of publish) own[mapping.protocol].add(present.get(hostPortKey(mapping)))
  const moved = publish.flatMap((mapping) => {
    const { protocol, hostPort } = mapping
    const isTaken = (port: number) =>
      own[protocol].has(port) || (published.transitPorts[protocol].get(port) ?? id) !== id
    let transitPort = present.get(hostPortKey(mapping)) ?? hostPort
    if (!present.has(hostPortKey(mapping))) for (let next = PORT_MAX; isTaken(transitPort); next--) transitPort = next
    own[protocol].add(transitPort)
    return transitPort === hostPort ? [] : [[hostPortKey(mapping), transitPort]]
  })
  return { vni: transitVni(store) ?? freeVni(store), slots: Object.fromEntries(moved) }
}

/**
 * Below those that ovl gives to networks, or from the end if networks have asked for all of these. All tenants share it,
 * so no limited node has a say.
 */
function freeVni(store: Records): number {
  const foreign = new Set([...nodeRecords(store).values()].flatMap((node) => (!node.tenants && node.usedVnis) || []))
  for (const last of [VNI_FIRST - 1, VNI_MAX])
    for (let vni = last; vni > 0; vni--) if (!foreign.has(vni) && !store.get(keys.vniKey(vni))) return vni
  throw vnisExhausted()
}
