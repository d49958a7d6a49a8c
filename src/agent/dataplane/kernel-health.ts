/** What the data plane reports to `ovl status` and the metrics. */
import type { Problem } from "../../model/node.ts"

export interface KernelFailure {
  message: string
  hint?: string
}

export interface KernelHealth {
  inSync: boolean
  lastReconcile: string | null
  /** CPU time of the last full reconcile. */
  reconcileCpuMs: number | null
  repairs: number
  /** Reasons why the kernel is not in sync. */
  problems: KernelFailure[]
  /** Conflicts with others on this host that ovl must not repair. */
  conflicts: Problem[]
  /** By the id of each network with services, rules or flows here: why it has no shortcut, or null. */
  shortcuts: ReadonlyMap<string, string | null>
  hasNativeFirewall: boolean
}
