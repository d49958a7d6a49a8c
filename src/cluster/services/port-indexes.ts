/** Indexes of the published ports of all services and of all endpoints, by port number. */
import { addToGroup, deleteFromGroup } from "../../base/collections.ts"
import { compareTexts } from "../../base/sort.ts"
import * as keys from "../../model/store/keys.ts"
import { mappingsOverlap, type PortMapping } from "../../model/ports/port-mapping.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { transitPortOf } from "../../model/services/ports.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { rangedPorts } from "../../model/services/settings.ts"
import type { Entry } from "../../store/store.ts"
import type { Index, Records } from "../draft.ts"
import { decode, entriesWithPrefix, recordsByIndex } from "../records.ts"

/** The key under which `PortIndex` files all port ranges, in place of a port number. */
const RANGES = 0

class PortIndex<Owner> {
  readonly #byKey = new Map<string, { owner: Owner; mappings: readonly PortMapping[] }>()
  readonly #keysByPort = new Map<number, Set<string>>()

  /**
   * Returns the owners whose ports overlap `mappings`, sorted by key. Each comes with the first of `mappings` that it
   * overlaps.
   */
  overlapping(mappings: readonly PortMapping[]): { owner: Owner; mapping: PortMapping }[] {
    const numbers = [RANGES, ...mappings.map(({ hostPort }) => hostPort)]
    const candidates = mappings.some(({ count }) => count > 1)
      ? this.#byKey.keys()
      : new Set(numbers.flatMap((number) => [...(this.#keysByPort.get(number) ?? [])]))
    const found = [...candidates].flatMap((key) => {
      const { owner, mappings: own } = this.#byKey.get(key)!
      const mapping = mappings.find((each) => own.some((other) => mappingsOverlap(each, other)))
      return mapping ? { key, owner, mapping } : []
    })
    return found.sort((a, b) => compareTexts(a.key, b.key))
  }

  protected add(key: string, owner: Owner, mappings: readonly PortMapping[]): void {
    this.#byKey.set(key, { owner, mappings })
    for (const number of mappings.map(numberOf)) addToGroup(this.#keysByPort, number, key)
  }

  protected remove(key: string): void {
    for (const number of this.#byKey.get(key)?.mappings.map(numberOf) ?? [])
      deleteFromGroup(this.#keysByPort, number, key)
    this.#byKey.delete(key)
  }
}

function numberOf({ hostPort, count }: PortMapping): number {
  return count > 1 ? RANGES : hostPort
}

/** An index of the ports that endpoints publish. The owner of each port is an endpoint id. */
export class EndpointPorts extends PortIndex<string> implements Index {
  static readonly prefix = keys.PORTS_PREFIX

  constructor(store: Records) {
    super()
    for (const entry of entriesWithPrefix(store, keys.PORTS_PREFIX)) this.update(entry.key, entry)
  }

  update(key: string, entry: Entry | null): void {
    this.remove(key)
    if (entry) this.add(key, key.slice(key.lastIndexOf("/") + 1), [decode<PortMapping>(entry)])
  }
}

export class ServicePorts extends PortIndex<ServiceRecord> implements Index {
  static readonly prefix = recordsPrefix("services")
  /** The services that publish at least one port, by id. */
  readonly services = new Map<string, ServiceRecord>()
  /**
   * The id of the service that uses each port on the VXLAN network that carries published ports between nodes, by
   * protocol and port number.
   */
  readonly transitPorts = { tcp: new Map<number, string>(), udp: new Map<number, string>() }
  /** The total number of ports that services publish, where a range counts as one. */
  count = 0
  /** The total number of ports in published ranges. */
  ranged = 0

  constructor(store: Records) {
    super()
    for (const service of recordsByIndex(store, "services", keys.PUBLISHED_SERVICES_PREFIX)) this.#addService(service)
  }

  update(key: string, entry: Entry | null): void {
    const before = this.services.get(keys.idOf(key, ServicePorts.prefix))
    if (before) this.#removeService(before)
    if (entry) this.#addService(decode<ServiceRecord>(entry))
  }

  #addService(service: ServiceRecord): void {
    const { id, publish } = service
    if (publish.length === 0) return
    this.services.set(id, service)
    this.add(id, service, publish)
    this.count += publish.length
    this.ranged += rangedPorts(publish)
    for (const mapping of publish) {
      const first = transitPortOf(service, mapping)
      for (let port = first; port < first + mapping.count; port++) this.transitPorts[mapping.protocol].set(port, id)
    }
  }

  #removeService(service: ServiceRecord): void {
    const { id, publish } = service
    this.services.delete(id)
    this.remove(id)
    this.count -= publish.length
    this.ranged -= rangedPorts(publish)
    for (const mapping of publish) {
      const owners = this.transitPorts[mapping.protocol]
      const first = transitPortOf(service, mapping)
      // The owner is checked, because an earlier change of the same transaction may have given the port to another
      // service.
      for (let port = first; port < first + mapping.count; port++) if (owners.get(port) === id) owners.delete(port)
    }
  }
}

/** An index of the services that have ranges among their ports. */
export class ServiceRanges implements Index {
  static readonly prefix = recordsPrefix("services")
  readonly #byKey = new Map<string, { id: string; networkId: string; ports: number }>()

  constructor(store: Records) {
    for (const entry of entriesWithPrefix(store, ServiceRanges.prefix)) this.update(entry.key, entry)
  }

  update(key: string, entry: Entry | null): void {
    this.#byKey.delete(key)
    if (!entry) return
    const { id, networkId, ports } = decode<ServiceRecord>(entry)
    if (rangedPorts(ports) > 0) this.#byKey.set(key, { id, networkId, ports: rangedPorts(ports) })
  }

  /** Returns the number of ports in the ranges of the other services on this service's network. */
  portsBeside({ id, networkId }: ServiceRecord): number {
    const others = this.#byKey.values().filter((each) => each.networkId === networkId && each.id !== id)
    return others.reduce((sum, { ports }) => sum + ports, 0)
  }
}
