/**
 * A service's published port is on every node, so it excludes that port for other services and for all endpoints. A
 * limited node has only the ports of its tenants.
 */
import { PORT_MAX, VNI_FIRST, VNI_MAX } from "../../base/limits.ts"
import * as keys from "../../model/keys.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isIpv6Only, mappingsOverlap, type PortMapping, portTaken } from "../../model/port-mapping.ts"
import { hostPortKey, transitPortOf } from "../../model/services/ingress.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { serviceInvalid } from "../../model/services/settings.ts"
import { mayServe } from "../../model/tenant.ts"
import { vnisExhausted } from "../networks/errors.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { nodeName } from "../nodes/nodes.ts"
import { decode, entriesWithPrefix, readRecord, recordsByIndex } from "../records.ts"
import type { Records } from "../draft.ts"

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
  for (const entry of entriesWithPrefix(store, keys.PORTS_PREFIX)) {
    const mapping = publish.find((each) => mappingsOverlap(each, decode<PortMapping>(entry)))
    const endpoint = mapping && readRecord(store, "endpoints", entry.key.slice(entry.key.lastIndexOf("/") + 1))
    if (mapping && endpoint && mayServe(nodeRecords(store).get(endpoint.nodeId) ?? {}, network.tenant))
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
  for (const service of publishedServices(store)) {
    const mapping = mappings.find((each) => service.publish.some((other) => mappingsOverlap(each, other)))
    if (mapping && counts(service)) throw portTaken(mapping, `service ${service.name}`)
  }
}

function publishedServices(store: Records) {
  return recordsByIndex(store, "services", keys.PUBLISHED_SERVICES_PREFIX)
}

/** Undefined while no service is published. */
export function transitVni(store: Records): number | undefined {
  const [first] = publishedServices(store)
  return first?.transit?.vni
}

/**
 * A transit port is the host's port, unless the same port of another address has it. It stays while its port is published.
 * Errors: service_invalid (usage), vnis_exhausted (conflict).
 */
export function chooseTransit(store: Records, { id, name, publish }: ServiceRecord): ServiceRecord["transit"] {
  if (publish.length === 0) return undefined
  const keysNow = new Set(publish.map(hostPortKey))
  const transitPorts = new Map<string, number>()
  const taken = new Set<string>()
  for (const service of publishedServices(store))
    for (const mapping of service.publish.filter((each) => service.id !== id || keysNow.has(hostPortKey(each)))) {
      transitPorts.set(hostPortKey(mapping), transitPortOf(service, mapping))
      taken.add(`${transitPortOf(service, mapping)}/${mapping.protocol}`)
    }
  if (keysNow.union(transitPorts).size > PUBLISHED_PORTS_MAX)
    throw serviceInvalid(`service ${name}`, `services publish at most ${PUBLISHED_PORTS_MAX} ports`, "publish fewer")
  const moved = publish.flatMap((mapping) => {
    let transitPort = transitPorts.get(hostPortKey(mapping)) ?? mapping.hostPort
    if (!transitPorts.has(hostPortKey(mapping)))
      for (let next = PORT_MAX; taken.has(`${transitPort}/${mapping.protocol}`); next--) transitPort = next
    taken.add(`${transitPort}/${mapping.protocol}`)
    return transitPort === mapping.hostPort ? [] : [[hostPortKey(mapping), transitPort]]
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
