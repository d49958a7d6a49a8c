/** Finds and removes kernel state and files of a daemon that ended without `ovl down`. */
import { existsSync } from "node:fs"
import { socketPath } from "../../agent/host/run-dir.ts"
import { StateFiles } from "../../agent/host/state-file.ts"
import { loadRecords } from "../../agent/workload/load-records.ts"
import { OvlError } from "../../base/errors.ts"
import { removeHostState } from "../../daemon/cleanup.ts"
import { processesIn } from "../../linux/namespaces.ts"
import { localName } from "../../model/workload-name.ts"
import { type Check, type Finding, ok, warning } from "../check.ts"
import type { DoctorContext } from "../context.ts"

export const leftOvers: Check = {
  name: "left-overs",
  run(context): Finding[] {
    const pid = context.daemonPid()
    if (pid !== null) return [ok(`none: the daemon runs (pid ${pid})`)]
    const found = leftOversOf(context)
    if (found.length === 0) return [ok("none")]
    const text = `no daemon runs, but it left ${found.join(", ")}`
    const running = runningWorkloads(context.options)
    if (running.length > 0)
      return [
        warning(
          `${text}; still running: ${running.join(", ")}`,
          "start the daemon again to keep them, or end them and remove everything with `ovl down`",
        ),
      ]
    return [warning(text, "start the daemon again to reuse them, or remove them with `ovl doctor --fix`")]
  },
}

/** Counts what ovl created on this host. Errors: not_permitted. */
function leftOversOf({ kernel, options }: DoctorContext): string[] {
  const { namespaces, links, firewall, sysctls } = kernel.inventory()
  const count = (number: number, one: string, many: string) =>
    number === 0 ? [] : [`${number} ${number === 1 ? one : many}`]
  return [
    ...count(loadRecords(options.runDir, StateFiles.readOnly(options.dataDir)).length, "workload", "workloads"),
    ...count(namespaces.length, "namespace", "namespaces"),
    ...count(links.length, "interface", "interfaces"),
    ...count(firewall.length, "firewall rule", "firewall rules"),
    ...count(sysctls.length, "changed sysctl", "changed sysctls"),
    ...(existsSync(socketPath(options.runDir)) ? ["a socket"] : []),
  ]
}

/** Workloads with a running process. They survive the daemon, so nothing is removed while they run. */
function runningWorkloads({ runDir, dataDir }: DoctorContext["options"]): string[] {
  return loadRecords(runDir, StateFiles.readOnly(dataDir))
    .filter(({ netns }) => processesIn(netns).length > 0)
    .map(localName)
}

/**
 * Removes what ovl created, restores the sysctls, and returns a line for each. Does nothing while a daemon runs. Errors:
 * not_permitted; workloads_running (conflict) if a workload still has a process.
 */
export function removeLeftOvers(context: DoctorContext): string[] {
  if (context.daemonPid() !== null || leftOversOf(context).length === 0) return []
  const running = runningWorkloads(context.options)
  if (running.length === 0) return removeHostState(context.options, context.kernel)
  throw new OvlError("workloads_running", `cannot remove the left-overs: workloads still run: ${running.join(", ")}`, {
    hint: "start the daemon again to keep them, or end them and remove everything with `ovl down`",
  })
}
