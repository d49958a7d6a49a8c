/**
 * Collects the addresses that a default subnet must avoid. Networks come from the cluster state in memory, because
 * decoding all stored records would take seconds.
 */
import type { AddressRange } from "../../model/addresses/address-ranges.ts"
import { rangesOfNetworks, rangesOfNodes, type UsedRanges } from "../../model/addresses/subnet-choice.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { idOf } from "../../model/store/keys.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { recordsPrefix } from "../../model/resources.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { Draft, type Records } from "../draft.ts"
import { reportedRanges } from "../nodes/host-ranges.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import { decode } from "../records.ts"

const PREFIX = recordsPrefix("networks")
/** Caches the ranges of the committed networks. All networks of one `ovl apply` reuse the result. */
const latest = new WeakMap<ClusterState, { key: string; own: AddressRange[]; foreign: AddressRange[] }>()

/**
 * Returns the addresses that are in use for a new network of the tenant, also by networks that the current transaction
 * has not committed yet. `clusterState` must hold all committed records, and only those.
 */
export function usedRanges(store: Records, clusterState: ClusterState, tenant: string): UsedRanges {
  const staged = store instanceof Draft ? store.stagedBelow(PREFIX) : []
  const replaced = new Set(staged.map(([key]) => idOf(key, PREFIX)).filter((id) => clusterState.networks.has(id)))
  const key = `${clusterState.networksVersion} ${tenant} ${[...replaced]}`
  if (latest.get(clusterState)?.key !== key) {
    const kept = clusterState.networks.values().filter(({ id }) => !replaced.has(id))
    latest.set(clusterState, { key, ...rangesOfNetworks(kept, tenant) })
  }
  const committed = latest.get(clusterState)!
  const records = staged.flatMap(([, entry]) => (entry ? decode<NetworkRecord>(entry) : []))
  const added = rangesOfNetworks(records, tenant)
  const nodes = [...nodeRecords(store).values()].filter((node) => mayServe(node, tenant))
  return {
    taken: [committed.own, added.own, rangesOfNodes(nodes)],
    foreign: [committed.foreign, added.foreign],
    hosts: reportedRanges(store, nodes),
  }
}
