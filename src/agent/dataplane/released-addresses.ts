/**
 * Deletes the tracked flows of the addresses that endpoints of closed networks have released. The next owner of an address
 * would otherwise receive them wherever a rule still allows the address. TCP needs no deletion: the next owner resets it.
 */
import type { Steps } from "../../base/steps.ts"
import { familyOf, formatIp, type Ip, parseSubnet, subnetContains } from "../../model/addresses/ip.ts"
import { bareAddressesOf } from "../../model/endpoints/endpoint.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/networks/network.ts"
import type { Jobs } from "./jobs.ts"
import type { Part, PartContext, Pass } from "./part.ts"

export class ReleasedAddresses implements Part {
  /** The released addresses whose flows still have to be deleted, by the id of their network. */
  readonly #addresses = new Map<string, Set<string>>()
  /** The ids of the networks in which the flows of every unused address have to be deleted. */
  readonly #unused = new Set<string>()
  readonly #jobs: Jobs

  constructor(private readonly deps: PartContext) {
    this.#jobs = deps.scheduler.jobs({
      part: "tracked connections of removed endpoints",
      stage: "connections",
      work: (id) => this.#deleteFlows(id),
    })
  }

  add(networkId: string, addresses: readonly string[]): void {
    for (const address of addresses) this.#addresses.getOrInsertComputed(networkId, () => new Set()).add(address)
    if (addresses.length > 0) this.#jobs.request(networkId)
  }

  /** Deletes the flows of all unused addresses. Call this when removals may have been missed, as at a start. */
  addUnused(networkId: string): void {
    this.#unused.add(networkId)
    this.#jobs.request(networkId)
  }

  /** A full reconcile resumes the deletions that have failed, or have waited for a server. */
  endPass({ kind }: Pass): void {
    if (kind === "full") for (const id of [...this.#unused]) this.#jobs.request(id)
  }

  *#deleteFlows(id: string): Steps<void> {
    const { kernel, clusterState, scheduler, programmed } = this.deps
    const addresses = this.#addresses.get(id)
    this.#addresses.delete(id)
    // The cluster state from the disk may lack endpoints, so it cannot tell which addresses are unused.
    const withUnused = scheduler.removing(() => this.#unused.delete(id))
    const network = clusterState.networks.get(id)
    if (!network || !(addresses || withUnused)) return
    const isUnused = withUnused ? this.#unusedIn(network) : () => false
    const families = [...new Set(network.subnets.map(({ subnet }) => familyOf(subnet)))]
    try {
      const isGone = (ip: Ip) => addresses?.has(formatIp(ip)) || isUnused(ip)
      yield* kernel.rules.deleteFlows(hiddenNamespace(id), families, isGone)
    } catch (error) {
      if (!programmed.networks.has(id)) return
      this.#unused.add(id)
      throw error
    }
  }

  #unusedIn(network: NetworkRecord): (ip: Ip) => boolean {
    const subnets = network.subnets.map(({ subnet }) => parseSubnet(subnet))
    const endpointAddresses = [...this.deps.clusterState.endpointsOf(network.id)].flatMap(bareAddressesOf)
    const used = new Set([...endpointAddresses, ...gatewaysOf(network)])
    return (ip) => subnets.some((subnet) => subnetContains(subnet, ip)) && !used.has(formatIp(ip))
  }
}
