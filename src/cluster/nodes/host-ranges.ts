/**
 * Stores the addresses that each node's host uses. They are not in the node's record, which every node receives, so
 * only servers have them.
 */
import { type AddressRange, mergeRanges, rangeOf } from "../../model/addresses/address-ranges.ts"
import { DOCKER_POOLS } from "../../model/addresses/subnet-choice.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { HOST_RANGES_PREFIX, hostRangesKey } from "../../model/store/keys.ts"
import type { ClusterContext } from "../context.ts"
import { Draft, type Index, type Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"
import { put, read } from "../records.ts"
import type { Params } from "../rpc/methods.ts"
import { NO_CHANGE, NODES_LOCK } from "../transactions.ts"
import { nodeInCluster } from "./nodes.ts"

/** Errors: node_not_found, not_member. */
export function reportRanges({ store, transactions }: ClusterContext, { id, ranges }: Params<"reportRanges">) {
  return transactions.change([NODES_LOCK], () => {
    nodeInCluster(store, id)
    if (Bun.deepEquals(read(store, hostRangesKey(id)), ranges)) return NO_CHANGE
    return { compare: [], operations: [put(hostRangesKey(id), ranges)], result: null }
  })
}

/**
 * Returns the merged ranges that the nodes have last reported. A node without a report counts as a host with Docker's
 * built-in pools.
 */
export function reportedRanges(records: Records, nodes: readonly NodeRecord[]): AddressRange[] {
  const store = records instanceof Draft ? records.base : records
  const ids = nodes.flatMap(({ id, state }) => (state === "member" ? id : []))
  const cache = indexOf(store, MergedReports)
  if (cache.nodeIds !== ids.join()) {
    const reportOf = (id: string) => read<AddressRange[]>(store, hostRangesKey(id)) ?? DOCKER_POOLS.map(rangeOf)
    cache.ranges = mergeRanges(ids.flatMap(reportOf))
    cache.nodeIds = ids.join()
  }
  return cache.ranges
}

/** Caches the last result of `reportedRanges` until a report changes. */
class MergedReports implements Index {
  static readonly prefix = HOST_RANGES_PREFIX
  nodeIds: string | null = null
  ranges: AddressRange[] = []

  update(): void {
    this.nodeIds = null
  }
}
