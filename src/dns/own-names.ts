/** Finds the record or zone of `ovl name` that covers a queried name. */
import type { ChangeBatch, ClusterState } from "../model/cluster-state.ts"
import { parentDomains, WILDCARD } from "../model/dns/domain.ts"
import type { NameRecord } from "../model/dns/name.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import { type DnsClient, readingsOf } from "./workload-names.ts"

export class OwnNames {
  /** The records and zones by name, for each network that has any. It is null until the first query after a change. */
  #index: Map<string, Map<string, NameRecord>> | null = null

  constructor(private readonly clusterState: ClusterState) {}

  /** Call it after the cluster state has applied the batch. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (snapshot || changes.some(({ type }) => type === "name")) this.#index = null
  }

  hasAny({ networks }: DnsClient): boolean {
    return networks.some((network) => this.#namesOf(network) !== undefined)
  }

  /** Returns the record of exactly this name, which may end in the record's network as a workload's name may. */
  exactRecord(client: DnsClient, asked: string): NameRecord | undefined {
    return readingsOf(client, asked)
      .flatMap(({ name, networks }) => this.#named(networks, name))
      .find(({ to }) => to !== undefined)
  }

  /** Returns the wildcard or zone with the longest domain. A wildcard wins over the zone of the same domain. */
  covering({ networks }: DnsClient, name: string): NameRecord | undefined {
    const zones = (domain: string) => this.#named(networks, domain).filter(({ forward }) => forward !== undefined)
    const above = parentDomains(name).flatMap((domain) => [
      ...this.#named(networks, WILDCARD + domain),
      ...zones(domain),
    ])
    return zones(name)[0] ?? above[0]
  }

  /** Returns the names of the records that list this address, without wildcards. */
  namesAt({ networks }: DnsClient, address: string): string[] {
    const records = networks.flatMap((network) => [...(this.#namesOf(network)?.values() ?? [])])
    const names = records.flatMap(({ name, to }) => (to?.includes(address) && !name.startsWith(WILDCARD) ? name : []))
    return [...new Set(names)].sort()
  }

  #named(networks: readonly NetworkRecord[], name: string): NameRecord[] {
    return networks.flatMap((network) => this.#namesOf(network)?.get(name) ?? [])
  }

  #namesOf({ id }: NetworkRecord): ReadonlyMap<string, NameRecord> | undefined {
    if (this.#index === null) {
      this.#index = new Map()
      for (const record of this.clusterState.records("names").values())
        this.#index.getOrInsertComputed(record.networkId, () => new Map()).set(record.name, record)
    }
    return this.#index.get(id)
  }
}
