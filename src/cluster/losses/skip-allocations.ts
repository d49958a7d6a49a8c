/**
 * Moves the allocation cursors ahead after the store has lost changes, so that new networks and endpoints do not get
 * the VNIs, subnets and addresses that the lost changes had assigned.
 */
import { NEW_CURSOR, type NetworkCursor, skipAhead } from "../../model/addresses/ipam.ts"
import { addressCursorKey, NETWORKS_CURSOR_KEY } from "../../model/store/keys.ts"
import { hasNoSubnet } from "../../model/networks/network.ts"
import type { Operation, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { NEW_NETWORKS_CURSOR, type NetworksCursor } from "../networks/creation.ts"
import { allRecords, put, read, readRecord, unchangedKey } from "../records.ts"
import { type Decision, NETWORKS_LOCK } from "../transactions.ts"
import { doubtShares } from "../endpoints/stocks.ts"

/** How many VNIs are skipped, for the networks that the lost changes may have created. */
const NETWORKS_AHEAD = 4_096
/** How many default subnets are skipped. The pool is small, so this is less than NETWORKS_AHEAD. */
const SUBNETS_AHEAD = 256
/** How many networks' address cursors one transaction moves. */
const NETWORKS_AT_ONCE = 256

/**
 * Moves all allocation cursors ahead. Call it once for each loss: a second call would move the address cursors back to
 * where they were.
 */
export async function skipAllocations({
  store,
  transactions,
}: Pick<ClusterContext, "store" | "transactions">): Promise<void> {
  // The ids are read once, up front: a network that a node restores meanwhile starts with a cursor that has skipped.
  const ids = Array.from(allRecords(store, "networks"), ({ id }) => id)
  await doubtShares({ store, transactions })
  await transactions.run([NETWORKS_LOCK], () => decisionOf(store, [skipNetworks(store)]))
  for (let at = 0; at < ids.length; at += NETWORKS_AT_ONCE) {
    const some = ids.slice(at, at + NETWORKS_AT_ONCE)
    await transactions.run([NETWORKS_LOCK], () => decisionOf(store, skipAddresses(store, some)))
  }
}

/**
 * Moves the cursor for VNIs and default subnets ahead. Beyond the last VNI or subnet, the search wraps to the first.
 */
function skipNetworks(store: Store): Operation {
  const { vni, subnet, count } = read<NetworksCursor>(store, NETWORKS_CURSOR_KEY) ?? NEW_NETWORKS_CURSOR
  const cursor = { vni: (vni ?? NETWORKS_AHEAD) + NETWORKS_AHEAD, subnet: (subnet ?? 0) + SUBNETS_AHEAD, count }
  return put(NETWORKS_CURSOR_KEY, cursor)
}

function skipAddresses(store: Store, networkIds: readonly string[]): Operation[] {
  return networkIds.flatMap((id) => {
    const network = readRecord(store, "networks", id)
    const cursor = read<NetworkCursor>(store, addressCursorKey(id)) ?? NEW_CURSOR
    return network && !hasNoSubnet(network) ? [put(addressCursorKey(id), skipAhead(network, cursor))] : []
  })
}

function decisionOf(store: Store, operations: Operation[]): Decision<null> {
  const keys = operations.flatMap((each) => (each.op === "put" ? each.key : []))
  return { compare: keys.map((key) => unchangedKey(store, key)), operations, result: null }
}
