/** The status of a workload, as `ovl ps` and the page show it. */
import type { WorkloadView } from "./workload.ts"

/** Those of a command that `ovl stop` or `ovl kill` has ended: 128 and SIGTERM or SIGKILL. */
const STOPPED_CODES = [143, 137]

/** `running`, `paused`, `exited (137, out of memory)`. */
export function workloadStatus({ status, exitCode, restarting, paused, reason }: WorkloadView): string {
  if (paused) return "paused"
  const state = restarting ? "restarting" : status
  const why = reason === "oom" ? "out of memory" : (reason ?? "")
  const facts = [exitCode === null ? "" : String(exitCode), why].filter(Boolean)
  return facts.length === 0 || state === "running" ? state : `${state} (${facts.join(", ")})`
}

/** Its command has ended with an error, and does not run now. */
export function hasCrashed({ status, exitCode, restarting, reason }: WorkloadView): boolean {
  if (status === "running" && !restarting) return false
  return reason === "oom" || (exitCode !== null && exitCode !== 0 && !STOPPED_CODES.includes(exitCode))
}
