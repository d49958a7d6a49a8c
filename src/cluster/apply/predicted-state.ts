import { forEachInSlices } from "../../linux/runtime/slices.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import type { Operation } from "../../store/store.ts"
import { changeAt } from "../stream/cluster-state-stream.ts"
import { snapshotOf } from "../stream/interest-filter.ts"

/** Returns a copy of a tenant's cluster state with the operations applied, so that a dry run warns as the real run does. */
export async function predictedState(present: ClusterState, operations: readonly Operation[]): Promise<ClusterState> {
  const predicted = new ClusterState()
  // The tenant's view is made before the records are added, so that it is filled in time slices too.
  predicted.of(present.tenant)
  await forEachInSlices(snapshotOf(present, null).changes, (change) => predicted.applyUnversioned([change]))
  await forEachInSlices(operations, (operation) => {
    if (operation.op !== "put" && operation.op !== "delete") return
    const change = changeAt(operation.key, operation.op === "put" ? operation : null)
    if (change) predicted.applyUnversioned([change])
  })
  return predicted.of(present.tenant)
}
