/**
 * Creates this node's endpoints. The cluster assigns name and address in one transaction, then this
 * kernel is programmed, then the call waits until every live node of the network has the endpoint's rows. When a step
 * fails, the earlier ones are undone.
 */
import { OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { readListeningSockets } from "../../linux/listening-sockets.ts"
import type { Egress, EndpointRecord } from "../../model/endpoint.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isIpv6Only, type PortMapping, SHORT_RANGE_MAX_PORTS } from "../../model/port-mapping.ts"
import { formatHostPorts } from "../../model/port-mapping-text.ts"
import { requireFeature } from "../../model/features.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import type { AgentContext } from "../components.ts"
import { BridgeCapacity } from "./bridge-capacity.ts"
import { EndpointRecords, type EndpointRecordsOptions } from "./endpoint-records.ts"
import { EgressAddresses } from "./egress-addresses.ts"
import { PortReservations } from "./port-reservations.ts"

export interface EndpointOptions extends EndpointRecordsOptions, Pick<AgentContext, "nodeId" | "kernel" | "random"> {
  /** Called before and after endpoints are created on these networks. Left out with a fake kernel. */
  tunnel?: Record<"prepare" | "awaitHandshakes", (networkIds: readonly string[]) => Promise<void>>
}

export class EndpointAllocator {
  readonly records: EndpointRecords
  readonly egress: EgressAddresses
  readonly ports: PortReservations
  readonly #capacity: BridgeCapacity
  readonly #o: EndpointOptions

  constructor(options: EndpointOptions) {
    this.#o = options
    const { catalog } = options.replica
    this.egress = new EgressAddresses(options)
    this.records = new EndpointRecords(options)
    this.ports = new PortReservations({
      endpoints: () => catalog.endpointsOfNode(options.nodeId),
      listeners: readListeningSockets,
      addresses: () => options.kernel.hostFacts().addresses,
    })
    this.#capacity = new BridgeCapacity(catalog, options.nodeId)
  }

  reservePorts(
    { workload, networks, ports }: { workload: string; networks: NetworkRecord[]; ports: PortMapping[] },
    ipv6: boolean,
    areBound = false,
  ) {
    if (!ipv6 && ports.some(isIpv6Only)) throw portsWithoutIpv6(workload, networks)
    const long = ports.find(({ count }) => count > SHORT_RANGE_MAX_PORTS)
    if (long) requireFeature(this.#o.replica.catalog, "long_port_ranges", `port range ${formatHostPorts(long)}`)
    return this.ports.reserve(workload, ports, areBound)
  }

  async create(
    specs: EndpointSpec[],
    egress: { index: number; ifname: string; ipv6: boolean } | null,
  ): Promise<EndpointRecord[]> {
    const { replica, pendingRemovals, random, tunnel } = this.#o
    const networkIds = [...new Set(specs.map((spec) => spec.networkId))]
    await tunnel?.prepare(networkIds)
    // All endpoints of the network must be known before its first local endpoint is programmed.
    const release = await replica.holdNetworks(networkIds)
    // A pending removal may still hold the requested name.
    if (pendingRemovals.size > 0) await pendingRemovals.send()
    let reserved: Egress | null = null
    let ports: { release: () => void } | null = null
    try {
      reserved = egress ? this.egress.reserve(egress.ifname, egress.ipv6) : null
      const wanted = specs.map((spec, index) => ({
        ...spec,
        id: randomHex(random, 64),
        egress: index === egress?.index ? reserved : null,
      }))
      ports = this.#capacity.reserve(wanted)
      const records = await this.records.create(wanted, () => this.egress.reportSubnet(reserved))
      await tunnel?.awaitHandshakes(networkIds)
      return records
    } finally {
      ports?.release()
      if (reserved) this.egress.release(reserved)
      release()
    }
  }
}

function portsWithoutIpv6(workload: string, networks: readonly NetworkRecord[]): OvlError {
  const why = `${networks.map(({ name }) => name).join(", ")} ${networks.length > 1 ? "have" : "has"} no IPv6 egress`
  return new OvlError("port_without_egress", `cannot publish IPv6 ports of ${workload}: ${why}`, {
    kind: "invalid",
    hint: "connect it to a network that has an IPv6 subnet and is not --internal, on a host with IPv6",
  })
}
