/** What routes and probes need of this node's published ports: their state, and waiting for the firewall. */
import { sleep, waitAtMost } from "../../base/clock.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { PortMapping } from "../../model/ports/port-mapping.ts"
import type { ServicePortState, TransitState } from "../../model/services/ports.ts"
import type { PartContext } from "./part.ts"
import type { Parts } from "./parts.ts"

/** An answer about a published service waits at most this long for the firewall. */
const PORTS_WAIT_MS = 5_000

interface PublishedPortsOptions extends Pick<PartContext, "clock"> {
  parts: Pick<Parts, "ports" | "firewall">
}

export class PublishedPorts {
  constructor(private readonly deps: PublishedPortsOptions) {}

  /** ovl's own networks that carry connections to the published ports of services between nodes. */
  get transits(): readonly TransitState[] {
    return this.deps.parts.ports.transits
  }

  /** The published ports of services on this node. The list is the same object until one of them changes. */
  get servicePorts(): readonly ServicePortState[] | undefined {
    return this.deps.parts.ports.state?.ports
  }

  /** Returns the addresses at which connections of published ports reach a service's member on this node. */
  addressesOf(endpoint: EndpointRecord): string[] {
    return this.deps.parts.ports.addressesOf(endpoint)
  }

  /** Throws `port_taken` if a program of this host listens on one of the ports. */
  requireFree(mappings: readonly PortMapping[]): void {
    this.deps.parts.ports.listeners.requireFree(mappings)
  }

  /** Resolves when the published ports of services follow the members' present health, or after a limited time. */
  async servicePortsWritten(): Promise<void> {
    const { clock } = this.deps
    // A change of health that this node has found itself reaches the data plane by a timer.
    await sleep(clock, 0)
    await waitAtMost(clock, PORTS_WAIT_MS, Promise.resolve(this.deps.parts.firewall.pendingWrite))
  }

  /** Runs a removal that awaits `settled`. Throws what `remove` throws, or `port_not_closed` if a port stays published. */
  closingPorts<T>(remove: () => Promise<T>): Promise<T> {
    return this.deps.parts.firewall.closingPorts(remove)
  }
}
