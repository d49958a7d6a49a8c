/** Finds and removes kernel state and files of a daemon that ended without `ovl down`. */
import { plural } from "../../base/name-list.ts"
import { existsSync } from "node:fs"
import { daemonInThisNetwork, isLocked, socketPath } from "../../agent/host/run-dir.ts"
import { StateFiles } from "../../agent/host/state-file.ts"
import { loadRecords } from "../../agent/workload/load-records.ts"
import { OvlError } from "../../base/errors.ts"
import { removeHostState } from "../../daemon/cleanup.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { listNamespaces, processesIn } from "../../linux/namespaces.ts"
import { NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { WORKLOAD_NETNS_PREFIX } from "../../model/workloads/workload-name.ts"
import { type Check, type Finding, ok, warning } from "../check.ts"
import type { DoctorContext } from "../context.ts"

export const leftOvers: Check = {
  name: "left-overs",
  run(context): Finding[] {
    const daemon = liveDaemon(context)
    if (daemon !== null) return [ok(`none: ${daemon}`)]
    const found = leftOversOf(context)
    if (found.length === 0) return [ok("none")]
    const text = `no daemon runs, but it left ${found.join(", ")}`
    const running = runningWorkloads()
    if (running.length > 0)
      return [
        warning(
          `${text}; still running: ${running.join(", ")}`,
          `${daemonAction("start")} to keep them, or stop them and remove everything with \`ovl down\``,
        ),
      ]
    return [warning(text, `${daemonAction("start")} to reuse them, or remove them with \`ovl doctor --fix\``)]
  },
}

/** Describes the daemon that owns ovl's objects in this network namespace. Returns null only if no daemon runs. */
function liveDaemon(context: DoctorContext): string | null {
  const pid = context.daemonPid()
  if (pid !== null) return `the daemon runs (pid ${pid})`
  if (isLocked(context.options.runDir)) return "the daemon runs, although its pid file is damaged"
  const other = daemonInThisNetwork()
  return other === null ? null : `a daemon with another run directory runs (pid ${other})`
}

/** Counts what ovl created on this host. Errors: not_permitted. */
function leftOversOf({ kernel, options }: DoctorContext): string[] {
  const { namespaces, links, firewall, sysctls } = kernel.inventory()
  const count = ({ length }: readonly unknown[], noun: string) => (length === 0 ? [] : [plural(length, noun)])
  return [
    ...count(loadRecords(options.runDir, StateFiles.readOnly(options.dataDir)), "workload"),
    ...count(namespaces, "namespace"),
    ...count(links, "interface"),
    ...count(firewall, "firewall rule"),
    ...count(sysctls, "changed sysctl"),
    ...(existsSync(socketPath(options.runDir)) ? ["a socket"] : []),
  ]
}

/**
 * Returns the names of the workloads with a running process. They survive the daemon, so nothing is removed while they
 * run. They are found by their namespaces, because their records may have been deleted.
 */
function runningWorkloads(): string[] {
  return listNamespaces(NETNS_DIRECTORY, (name) => name.startsWith(WORKLOAD_NETNS_PREFIX))
    .filter(({ path }) => processesIn(path).length > 0)
    .map(({ name }) => name.slice(WORKLOAD_NETNS_PREFIX.length))
}

/**
 * Removes what ovl created, restores the sysctls, and returns a line for each. Does nothing while a daemon runs. Errors:
 * not_permitted; workloads_running (conflict) if a workload still has a process.
 */
export function removeLeftOvers(context: DoctorContext): string[] {
  if (liveDaemon(context) !== null || leftOversOf(context).length === 0) return []
  const running = runningWorkloads()
  if (running.length === 0) return removeHostState(context.options, context.kernel)
  throw new OvlError("workloads_running", `cannot remove the left-overs: workloads still run: ${running.join(", ")}`, {
    hint: `${daemonAction("start")} to keep them, or stop them and remove everything with \`ovl down\``,
  })
}
