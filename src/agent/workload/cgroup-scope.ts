/**
 * A transient scope of systemd, whose control group is delegated to ovl (systemd.io/CGROUP_DELEGATION).
 *
 * `Delegate=` on the daemon's own unit would not do. systemd starts a service in the unit's top group, and cgroup v2 refuses
 * processes there while groups below it have limits. So the daemon could not restart beside a running workload.
 */
import { randomBytes } from "node:crypto"
import { existsSync, readFileSync } from "node:fs"
import type { Log } from "../../base/log.ts"

/** Exists if systemd manages this host (sd_booted(3)). */
const SYSTEMD_BOOTED = "/run/systemd/system"
const START_TIMEOUT_MS = 30_000
/** A scope ends with its last process, and a workload may have none. */
const START_PLACEHOLDER = "sleep 2147483647 </dev/null >/dev/null 2>&1 & echo $!"

export interface Scope {
  unit: string
  /** A process that does nothing. Kill it to end the scope. */
  placeholder: number
}

/**
 * Null where systemd does not run, or refuses. Synchronous, so that neither an `exec` nor the daemon's end comes between
 * the scope's start and its entry in the workload's record.
 */
export function startScope(workload: string, controllers: readonly string[], log: Log): Scope | null {
  if (!existsSync(SYSTEMD_BOOTED) || Bun.which("systemd-run") === null) return null
  // The scope of the workload's previous run may still be ending.
  const unit = `ovl-${workload}-${randomBytes(4).toString("hex")}.scope`
  const slice = sliceOfService(readFileSync("/proc/self/cgroup", "utf8")) ?? "system.slice"
  // With KillMode=process a shutdown ends the workload after the daemon, like those in the daemon's unit.
  const properties = [`Delegate=${controllers.join(" ")}`, "KillMode=process", "TasksMax=infinity"]
  const options = [`--unit=${unit}`, `--slice=${slice}`, `--description=ovl workload ${workload}`]
  const { success, stdout, stderr } = Bun.spawnSync(
    [
      ...["systemd-run", "--scope", "--quiet", "--collect", ...options],
      ...properties.map((property) => `--property=${property}`),
      ...["/bin/sh", "-s"],
    ],
    { cwd: "/", stdin: Buffer.from(START_PLACEHOLDER), timeout: START_TIMEOUT_MS },
  )
  const placeholder = Number(stdout.toString())
  if (success && placeholder > 0) return { unit, placeholder }
  const why = stderr.toString().trim() || "no answer from systemd-run"
  log.warn("cannot start a scope, the workload's control group is outside systemd's slices", { workload, why })
  return null
}

/** The slice of a system service, by the text of its /proc/PID/cgroup; null for any other process. */
export function sliceOfService(cgroups: string): string | null {
  return /^\d+:(?:name=systemd)?:(?:\/[^/\n]+\.slice)*\/([^/\n]+\.slice)\/[^/\n]+\.service$/m.exec(cgroups)?.[1] ?? null
}

/** The group of a process below the root of a hierarchy, by the same text. `controller` is empty for cgroup v2. */
export function groupOfProcess(cgroups: string, controller: string): string | null {
  const lines = cgroups.split("\n").map((line) => /^\d+:([^:]*):(.*)$/.exec(line))
  return lines.find((fields) => fields?.[1]?.split(",").includes(controller))?.[2] ?? null
}
