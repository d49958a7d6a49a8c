import { isRestoredAtStart, parseRestartPolicy } from "../../model/workload-options.ts"
import type { WorkloadRecord } from "./record.ts"
import type { SavedWorkload } from "./saved-workloads.ts"

/**
 * The records that change at the start of a node. `known` is the record in the run directory, which is gone after a
 * reboot and after `ovl down`. Workloads to restore have the status `running` and no process yet; the others are listed
 * as `exited`.
 */
export function restorable(
  saved: readonly SavedWorkload[],
  known: (name: string) => WorkloadRecord | undefined,
): WorkloadRecord[] {
  return saved.flatMap(({ record, end }): WorkloadRecord[] => {
    const present = known(record.name)
    if (present?.status === "running") return []
    const isBack = isRestoredAtStart(parseRestartPolicy(record.restart), end)
    if (isBack) return [{ ...record, ...NOT_STARTED, status: "running", exitCode: null }]
    return present ? [] : [{ ...record, ...NOT_STARTED, status: "exited" }]
  })
}

/** Processes and control groups do not survive. */
const NOT_STARTED = { process: null, supervisor: null, cgroups: [], restartCount: 0, reason: null }
