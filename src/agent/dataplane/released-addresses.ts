/**
 * Deletes the tracked flows of the addresses that endpoints of closed networks have released. The next owner of an address
 * would otherwise receive them wherever a rule still allows the address. TCP needs no deletion: the next owner resets it.
 */
import { SerialJob, type Steps } from "../../base/steps.ts"
import { bareIp, familyOf, formatIp, type Ip, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { addressesOf } from "../../model/endpoint.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/network.ts"
import type { AgentContext } from "../components.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import type { RepairTracker } from "./repair-tracker.ts"

const STEP = "tracked connections of removed endpoints"

export interface ReleasedAddressesOptions extends Pick<AgentContext, "catalog" | "kernel"> {
  programmed: ProgrammedState
  repairs: RepairTracker
  isAdditiveOnly: () => boolean
  onFailed: () => void
}

interface Released {
  addresses: Set<string>
  /** Also every address of the network that nothing has. */
  withUnused: boolean
}

export class ReleasedAddresses {
  readonly #o: ReleasedAddressesOptions
  /** By the id of the network. */
  readonly #waiting = new Map<string, Released>()
  readonly #job = new SerialJob(() => this.#deleteFlows())

  constructor(options: ReleasedAddressesOptions) {
    this.#o = options
  }

  /** Resolves when the flows of the addresses so far are deleted; null if they are. Never rejects. */
  get pending(): Promise<void> | null {
    return this.#job.pending
  }

  add(networkId: string, addresses: readonly string[]): void {
    for (const address of addresses) this.#of(networkId).addresses.add(address)
    if (addresses.length > 0) this.resume()
  }

  /** Call when removals may have been missed, as at a start. */
  addUnused(networkId: string): void {
    this.#of(networkId).withUnused = true
    this.resume()
  }

  /** Call when what had to wait, or has failed, may work. */
  resume(): void {
    if (this.#waiting.size > 0) void this.#job.request()
  }

  #of(networkId: string): Released {
    return this.#waiting.getOrInsertComputed(networkId, () => ({ addresses: new Set(), withUnused: false }))
  }

  *#deleteFlows(): Steps<void> {
    const { kernel, catalog, programmed, repairs, onFailed } = this.#o
    for (const [id, { addresses, withUnused }] of [...this.#waiting]) {
      this.#waiting.delete(id)
      const network = catalog.networks.get(id)
      // The catalog on the disk may lack endpoints.
      const mustWait = withUnused && this.#o.isAdditiveOnly()
      if (network && mustWait) this.#of(id).withUnused = true
      if (!network || (mustWait && addresses.size === 0)) continue
      const isUnused = withUnused && !mustWait ? this.#unusedIn(network) : () => false
      const families = [...new Set(network.subnets.map(({ subnet }) => familyOf(subnet)))]
      try {
        yield* kernel.filter.deleteFlows(
          hiddenNamespace(id),
          families,
          (ip) => addresses.has(formatIp(ip)) || isUnused(ip),
        )
        repairs.succeeded(STEP)
      } catch (error) {
        if (!programmed.networks.has(id)) continue
        this.#of(id).withUnused = true
        repairs.failed(STEP, error)
        onFailed()
      }
    }
  }

  #unusedIn(network: NetworkRecord): (ip: Ip) => boolean {
    const subnets = network.subnets.map(({ subnet }) => parseSubnet(subnet))
    const ofEndpoints = [...this.#o.catalog.endpointsOf(network.id)].flatMap(addressesOf).map(bareIp)
    const used = new Set([...ofEndpoints, ...gatewaysOf(network)])
    return (ip) => subnets.some((subnet) => subnetContains(subnet, ip)) && !used.has(formatIp(ip))
  }
}
