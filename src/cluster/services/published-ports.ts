/** A service's published port is on every node, so it excludes that port for other services and for all endpoints. */
import * as keys from "../../model/keys.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { mappingsOverlap, type PortMapping, portTaken } from "../../model/port-mapping.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { serviceInvalid } from "../../model/services/settings.ts"
import type { Store } from "../../store/store.ts"
import { nodeName } from "../nodes/nodes.ts"
import { decode, entriesWithPrefix, readRecord, recordsByIndex } from "../records.ts"

/** Errors: service_invalid (usage), port_taken (conflict). */
export function checkPublishable(store: Store, network: NetworkRecord, { id, name, publish }: ServiceRecord): void {
  if (publish.length === 0) return
  if (network.internal)
    throw serviceInvalid(
      `service ${name}`,
      `network ${network.name} is internal and publishes no ports`,
      "leave out -p",
    )
  checkNotOfServices(store, publish, id)
  for (const entry of entriesWithPrefix(store, keys.PORTS_PREFIX)) {
    const mapping = publish.find((each) => mappingsOverlap(each, decode<PortMapping>(entry)))
    const endpoint = mapping && readRecord(store, "endpoints", entry.key.slice(entry.key.lastIndexOf("/") + 1))
    if (mapping && endpoint) throw portTaken(mapping, `${endpoint.name} on ${nodeName(store, endpoint.nodeId)}`)
  }
}

/** `exceptId`: the service that asks. Errors: port_taken (conflict). */
export function checkNotOfServices(store: Store, mappings: readonly PortMapping[], exceptId?: string): void {
  for (const { id, name, publish } of recordsByIndex(store, "services", keys.PUBLISHED_SERVICES_PREFIX)) {
    const mapping = id !== exceptId && mappings.find((each) => publish.some((other) => mappingsOverlap(each, other)))
    if (mapping) throw portTaken(mapping, `service ${name}`)
  }
}
