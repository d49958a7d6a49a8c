/**
 * Finds the subnets of the default pool that networks use. It reads the cluster state in memory, because decoding all
 * stored records would take seconds.
 */
import type { Cidr } from "../../model/addresses/ipv4.ts"
import { defaultSubnetsOverlapping, collectIpv4Subnets } from "../../model/addresses/network-subnets.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { idOf } from "../../model/store/keys.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { Draft, type Records } from "../draft.ts"
import { decode } from "../records.ts"

/**
 * The default subnets that one tenant's networks overlap, and those that other tenants' networks overlap, each in the
 * form that `defaultSubnetsOverlapping` returns.
 */
interface Overlaps {
  own: Uint8Array
  foreign: Uint8Array
}

const PREFIX = recordsPrefix("networks")
/**
 * Caches which default subnets the stored networks overlap, without networks that are not committed yet. All networks
 * of one `ovl apply` reuse the result.
 */
const latest = new WeakMap<ClusterState, { key: string; overlaps: Overlaps }>()

/**
 * Returns the default subnets that are in use, also by networks that the current transaction has not committed yet.
 * `clusterState` must hold all committed records, and only those.
 */
export function overlapsOfNetworks(store: Records, clusterState: ClusterState, tenant: string): Overlaps {
  const staged = store instanceof Draft ? store.stagedBelow(PREFIX) : []
  const replaced = new Set(staged.map(([key]) => idOf(key, PREFIX)).filter((id) => clusterState.networks.has(id)))
  const key = `${clusterState.networksVersion} ${tenant} ${[...replaced]}`
  if (latest.get(clusterState)?.key !== key) {
    const kept = clusterState.networks.values().filter(({ id }) => !replaced.has(id))
    latest.set(clusterState, { key, overlaps: overlapsOf(kept, tenant) })
  }
  const added = staged.flatMap(([, entry]) => (entry ? decode<NetworkRecord>(entry) : []))
  return overlapsOf(added, tenant, latest.get(clusterState)!.overlaps)
}

function overlapsOf(networks: Iterable<NetworkRecord>, tenant: string, besides?: Overlaps): Overlaps {
  const own: Cidr[] = []
  const foreign: Cidr[] = []
  for (const network of networks) collectIpv4Subnets(network, network.tenant === tenant ? own : foreign)
  return {
    own: defaultSubnetsOverlapping(own, besides?.own),
    foreign: defaultSubnetsOverlapping(foreign, besides?.foreign),
  }
}
