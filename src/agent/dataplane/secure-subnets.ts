/** Keeps packets for secure networks off the default routes of this node's workloads and guests. */
import type { Kernel } from "../../kernel/kernel.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { type EndpointKind, isGuest, kindOf } from "../../model/endpoint-kind.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { RepairTracker } from "./repair-tracker.ts"

/** Their namespace may have been on a secure network. `WorkloadNetworks` looks after a workload's. */
const OF_OLD_NAMESPACES: readonly EndpointKind[] = ["namespace", "container", "followed"]

export interface SecureSubnetsOptions extends Pick<AgentContext, "nodeId" | "catalog"> {
  kernel: Pick<Kernel, "tunnel">
  presence: EndpointPresence
  repairs: RepairTracker
}

export class SecureSubnets {
  readonly #o: SecureSubnetsOptions

  constructor(options: SecureSubnetsOptions) {
    this.#o = options
  }

  /** For the endpoints of an attach. Throws the kernel's refusal. */
  containNew(endpoints: readonly EndpointRecord[]): void {
    for (const endpoint of endpoints) {
      this.#admit(endpoint)
      this.#contain(endpoint)
    }
    if (endpoints.some(isGuest)) this.#containGuests()
  }

  /** Skips endpoints that are being attached. Failures are kept in `repairs`. */
  containEach(endpoints: readonly EndpointRecord[]): void {
    for (const endpoint of endpoints)
      if (!this.#o.presence.isAttaching(endpoint))
        this.#o.repairs.attempt(`endpoint ${endpoint.name}`, () => this.#contain(endpoint))
    if (endpoints.some(isGuest)) this.#o.repairs.attempt("guests", () => this.#containGuests())
  }

  /**
   * A guest with two tap devices sends by the other one while its secure interface is down. Which devices belong to one
   * guest is unknown, so every relay with egress contains the secure networks of all guests of this node.
   */
  #containGuests(): void {
    const { catalog, nodeId, kernel } = this.#o
    const guests = catalog.endpointsOfNode(nodeId).filter(isGuest)
    const secure = [...new Set(guests.map(({ networkId }) => networkId))].filter(
      (id) => catalog.networks.get(id)?.secure,
    )
    const subnets = secure.flatMap((id) => subnetsOf(catalog, id))
    if (subnets.length === 0) return
    for (const guest of guests)
      if (guest.netns && guest.egress && this.#o.presence.hasNamespace(guest))
        kernel.tunnel.containSubnets(guest.netns, subnets)
  }

  #admit(endpoint: EndpointRecord): void {
    const { catalog, kernel, presence } = this.#o
    if (endpoint.netns && OF_OLD_NAMESPACES.includes(kindOf(endpoint)) && presence.hasNamespace(endpoint))
      kernel.tunnel.admitSubnets(endpoint.netns, subnetsOf(catalog, endpoint.networkId), "wider")
  }

  #contain(endpoint: EndpointRecord): void {
    const { catalog, kernel } = this.#o
    const { networkId, netns } = endpoint
    if (netns && catalog.networks.get(networkId)?.secure && this.#o.presence.hasNamespace(endpoint))
      kernel.tunnel.containSubnets(netns, subnetsOf(catalog, networkId))
  }
}
