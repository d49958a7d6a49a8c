/**
 * Checks ports before they are published: the address must be this node's, and no program, workload or attach in
 * progress may use the port.
 */
import { OvlError } from "../../base/errors.ts"
import type { ListeningPort } from "../../linux/net/listening-sockets.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import {
  ANY_ADDRESS,
  IPV6_LOOPBACK,
  isOnHost,
  type HostPorts,
  mappingsOverlap,
  type PortMapping,
  portTaken,
} from "../../model/ports/port-mapping.ts"
import { formatHostPorts } from "../../model/ports/port-mapping-text.ts"
import { DEFAULT_TENANT, tenantOf } from "../../model/tenants/tenant.ts"
import { hostPortsOf } from "../../model/wireguard/client-namespace.ts"
import { type WorkloadName, workloadOf } from "../../model/workloads/workload-name.ts"

export interface PortReservationsOptions {
  /** This node's endpoints. */
  endpoints: () => Iterable<EndpointRecord>
  /** The ports that services publish. */
  servicePorts: () => readonly PortMapping[]
  listeners: () => readonly ListeningPort[]
  addresses: () => HostFacts["addresses"]
}

export class PortReservations {
  /** The port mappings of attaches in progress, each with its workload. No other attach may publish these ports. */
  readonly #reserved = new Map<PortMapping, WorkloadName>()

  constructor(private readonly deps: PortReservationsOptions) {}

  /**
   * Reserves the ports for this workload until `release`. If `areBound` is true, the caller itself listens on the
   * ports. The ports of the endpoints in `replaced` count as free.
   * Errors: port_taken (conflict), address_not_here.
   */
  reserve(
    workload: WorkloadName,
    mappings: readonly PortMapping[],
    areBound = false,
    replaced: readonly EndpointRecord[] = [],
  ): { release: () => void } {
    const release = () => {
      for (const mapping of mappings) this.#reserved.delete(mapping)
    }
    if (mappings.length === 0) return { release }
    const taken = this.#taken(tenantOf(workload), areBound ? [] : this.deps.listeners(), replaced)
    const addresses = mappings.some(({ address }) => address !== null) ? this.deps.addresses() : []
    try {
      for (const mapping of mappings) {
        if (!isOnHost(mapping, addresses)) throw addressNotLocal(mapping)
        const other = taken.find((each) => mappingsOverlap(each.ports, mapping))
        if (other) throw portTaken(mapping, other.owner)
        this.#reserved.set(mapping, workload)
        taken.push({ ports: mapping, owner: "another -p of the same call" })
      }
    } catch (error) {
      release()
      throw error
    }
    return { release }
  }

  /** Returns the ports that a new mapping must avoid. It reads the host's sockets, which takes some ten milliseconds. */
  unavailable(): HostPorts[] {
    const taken = this.#taken(DEFAULT_TENANT, this.deps.listeners(), [])
    return [...taken.map(({ ports }) => ports), ...this.deps.servicePorts()]
  }

  #taken(
    tenant: string,
    listeners: readonly ListeningPort[],
    replaced: readonly EndpointRecord[],
  ): { ports: HostPorts; owner: string }[] {
    const taken: { ports: HostPorts; owner: string }[] = []
    const ownerOf = (other: WorkloadName) => (tenantOf(other) === tenant ? `workload ${other.name}` : "another tenant")
    for (const endpoint of this.deps.endpoints())
      if (!replaced.includes(endpoint))
        for (const mapping of hostPortsOf(endpoint))
          taken.push({ ports: mapping, owner: ownerOf(workloadOf(endpoint)) })
    for (const [mapping, workload] of this.#reserved) taken.push({ ports: mapping, owner: ownerOf(workload) })
    // The daemon listens on ::1 for the ports of services, which the leader assigns, and for those of an endpoint with
    // IPv6 until that endpoint is removed.
    const proxied = replaced.flatMap(({ egress, ports = [] }) => (egress?.ip6 ? ports : []))
    const isProxied = (ports: HostPorts) =>
      [...this.deps.servicePorts(), ...proxied].some((each) => mappingsOverlap(each, ports))
    for (const { protocol, address, port, onlyFamily } of listeners) {
      const ports = { protocol, address: onlyFamily ? ANY_ADDRESS[onlyFamily] : address, hostPort: port, count: 1 }
      if (address !== IPV6_LOOPBACK || !isProxied(ports)) taken.push({ ports, owner: "a program of this host" })
    }
    return taken
  }
}

function addressNotLocal(mapping: PortMapping): OvlError {
  return new OvlError("address_not_here", `cannot publish ${formatHostPorts(mapping)}: not an address of this node`, {
    hint: "`ip address` lists this node's addresses; omit the address to publish on all",
  })
}
