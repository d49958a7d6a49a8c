/** Takes a rotation through its steps. Only the leader does; a new one continues. */
import { messageOf } from "../../base/errors.ts"
import { Job } from "../../base/job.ts"
import { ROTATION_ID } from "../../model/authority.ts"
import type { ClusterContext } from "../context.ts"
import { readRecord } from "../records.ts"
import { advanceRotation } from "./rotation.ts"

/** Each attempt reads all nodes, so the confirmations of this time share one. */
const GATHER_MS = 50
const RETRY_MS = 500

/** Call `storeChanged` with each batch of the catalog. */
export function rotationDriver(context: ClusterContext): { storeChanged(): void; close(): void } {
  const { store, replication, clock, log } = context
  const job = new Job(clock, RETRY_MS, async () => {
    try {
      if (isDue()) await advanceRotation(context)
      return "done"
    } catch (error) {
      log.debug("cannot continue the rotation, will retry", { why: messageOf(error) })
      return "again"
    }
  })
  const isDue = () => readRecord(store, "rotations", ROTATION_ID) && replication.status().role === "leader"
  const storeChanged = () => {
    if (context.catalog().records("rotations").size > 0) job.request(GATHER_MS)
  }
  const unlisten = replication.onChange(storeChanged)
  return {
    storeChanged,
    close: () => {
      unlisten()
      job.close()
    },
  }
}
