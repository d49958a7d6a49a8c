/**
 * Control groups of workloads with limits, in the unified hierarchy (cgroup v2) or in the hierarchy of each controller (v1):
 * `<scope>/workload` under systemd, else `ovl/<workload>`. cgroups(7), Documentation/admin-guide/cgroup-v2.rst and cgroup-v1/
 * of the kernel.
 */
import { existsSync, mkdirSync, openSync, readFileSync, rmdirSync, writeFileSync } from "node:fs"
import { basename, dirname, join } from "node:path"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { kill, SIGKILL } from "../../linux/process/process.ts"
import type { WorkloadLimits } from "../../model/workloads/workload-options.ts"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { INHERITED_FD } from "../../linux/process/exec.ts"

const PARENT = "ovl"
/** A scope has two groups: one for the workload, and one for the placeholder process. */
const WORKLOAD_GROUP = "workload"
const PLACEHOLDER_GROUP = "placeholder"
/** Length of the period in which a group may use its share of processor time. */
const CPU_PERIOD_US = 100_000

type Controller = "memory" | "cpu" | "pids"

export interface Hierarchy {
  version: 1 | 2
  /** The mount point. */
  path: string
}

/** A value for a file of a control group. An optional file is missing in kernels without swap accounting. */
interface Setting {
  file: string
  value: string
  optional?: boolean
}

function settingsOf(controller: Controller, version: 1 | 2, limit: number): Setting[] {
  const text = String(limit)
  // A group may use as much swap as memory, as it does under Docker.
  if (controller === "memory")
    return version === 2
      ? [
          { file: "memory.max", value: text },
          { file: "memory.swap.max", value: text, optional: true },
        ]
      : [
          { file: "memory.limit_in_bytes", value: text },
          { file: "memory.memsw.limit_in_bytes", value: String(limit * 2), optional: true },
        ]
  if (controller === "pids") return [{ file: "pids.max", value: text }]
  const quota = String(Math.round(limit * CPU_PERIOD_US))
  return version === 2
    ? [{ file: "cpu.max", value: `${quota} ${CPU_PERIOD_US}` }]
    : [
        { file: "cpu.cfs_period_us", value: String(CPU_PERIOD_US) },
        { file: "cpu.cfs_quota_us", value: quota },
      ]
}

/**
 * Finds the controller's mount in the text of /proc/self/mountinfo (proc_pid_mountinfo(5)). Returns null if it is not
 * mounted.
 */
export function findHierarchy(
  mountinfo: string,
  controller: Controller,
  unifiedControllers = (path: string) => readTextIfExists(join(path, "cgroup.controllers")) ?? "",
): Hierarchy | null {
  // A later mount hides an earlier one at the same place.
  for (const line of mountinfo.trimEnd().split("\n").reverse()) {
    const [mount = "", source = ""] = line.split(" - ")
    const path = mount.split(" ")[4] ?? ""
    const [type, , options = ""] = source.split(" ")
    if (type === "cgroup" && options.split(",").includes(controller)) return { version: 1, path }
    if (type === "cgroup2" && unifiedControllers(path).trim().split(" ").includes(controller))
      return { version: 2, path }
  }
  return null
}

/**
 * Creates the control groups of a workload, and returns one directory for each hierarchy. A workload without limits
 * gets no group. Errors: `limits_unavailable`; a failed call leaves no group behind.
 */
export async function createCgroups(
  workload: { name: string; id: string },
  limits: WorkloadLimits,
  log: Log,
): Promise<string[]> {
  const wanted = Object.entries({ memory: limits.memoryBytes, cpu: limits.cpus, pids: limits.pids })
  // The mount table has a line for every workload.
  const controllers = wanted.flatMap(([name, limit]) => (limit == null ? [] : name))
  if (controllers.length === 0) return []
  const created = new Set<string>()
  const mountinfo = readFileSync("/proc/self/mountinfo", "utf8")
  const scope = await startScope(workload.name, controllers, log)
  try {
    for (const [name, limit] of wanted) {
      if (limit == null) continue
      const controller = name as Controller
      const hierarchy = findHierarchy(mountinfo, controller)
      if (hierarchy === null) throw unavailable(workload.name, `this host has no ${controller} controller`)
      const delegated = scope && createInScope(hierarchy, controller, scope, created)
      const group = delegated ?? createGroup(hierarchy, controller, workload, created)
      for (const { file, value, optional } of settingsOf(controller, hierarchy.version, limit))
        if (!optional || existsSync(join(group, file))) writeFileSync(join(group, file), value)
    }
  } catch (error) {
    removeCgroups([...created])
    created.clear()
    throw error instanceof OvlError ? error : unavailable(workload.name, messageOf(error), error)
  } finally {
    scope?.settle([...created].some(isInScope))
  }
  return [...created]
}

/**
 * Creates the workload's group in the systemd scope, and returns its directory. Returns null if the scope has no group
 * in this hierarchy, as in a container that mounts only a part of the hierarchy.
 */
function createInScope(
  { version, path }: Hierarchy,
  controller: Controller,
  { unit, placeholder }: Scope,
  created: Set<string>,
): string | null {
  const present = groupOfProcess(readFileSync(`/proc/${placeholder}/cgroup`, "utf8"), version === 2 ? "" : controller)
  const top = join(path, present?.replace(new RegExp(`/${PLACEHOLDER_GROUP}$`), "") ?? "")
  if (basename(top) !== unit || !existsSync(top)) return null
  const group = join(top, WORKLOAD_GROUP)
  for (const each of [group, join(top, PLACEHOLDER_GROUP)]) mkdirSync(each, { recursive: true })
  // In cgroup v2 a group with processes cannot pass controllers on.
  writeFileSync(join(top, PLACEHOLDER_GROUP, "cgroup.procs"), String(placeholder))
  created.add(group)
  if (version === 2) passOn(top, controller)
  return group
}

function isInScope(group: string): boolean {
  return dirname(group).endsWith(".scope")
}

function createGroup(
  { version, path }: Hierarchy,
  controller: Controller,
  { name, id }: { name: string; id: string },
  created: Set<string>,
): string {
  const parent = join(path, PARENT)
  mkdirSync(parent, { recursive: true })
  if (version === 2) for (const above of [path, parent]) passOn(above, controller)
  const plain = join(parent, name)
  const unique = join(parent, `${name}-${id.slice(0, 12)}`)
  for (const group of [plain, unique]) if (created.has(group)) return group
  // Another node on this machine, such as a host of a lab, may have a workload of the same name. The name may
  // also be that of a control file, such as `tasks`.
  const group = existsSync(plain) ? unique : plain
  mkdirSync(group, { recursive: true })
  created.add(group)
  return group
}

/** In cgroup v2 a group has only the controllers that its parent enables for its children. */
function passOn(group: string, controller: Controller): void {
  const file = join(group, "cgroup.subtree_control")
  if (!readFileSync(file, "utf8").trim().split(" ").includes(controller)) writeFileSync(file, `+${controller}`)
}

function unavailable(workload: string, why: string, cause?: unknown): OvlError {
  return new OvlError("limits_unavailable", `cannot limit workload ${workload}: ${why}`, {
    hint: "leave out --memory, --cpus and --pids-limit, or make /sys/fs/cgroup writable with these controllers",
    cause,
  })
}

/**
 * Opens the groups for `joinCgroups`. Call it before entering namespaces in which /sys/fs/cgroup is hidden. The
 * descriptors are above those that `execProgram` replaces.
 */
export function openCgroups(groups: readonly string[]): number[] {
  return groups.map((group) => {
    for (;;) {
      const file = openSync(join(group, "cgroup.procs"), "w")
      if (file >= INHERITED_FD + groups.length) return file
    }
  })
}

/**
 * The command line of a shell that joins the groups and becomes the command. This program cannot join them itself: its
 * threads would count against the limit of processes until execve, so that a fork of the workload could fail, and its
 * runtime aborts when the limit refuses it a thread.
 */
export function joinCgroups(opened: readonly number[], command: readonly string[]): [string, ...string[]] {
  const joins = opened.map((_, index) => `echo 0 >&${INHERITED_FD + index} && exec ${INHERITED_FD + index}>&-`)
  return ["/bin/sh", "-c", `${joins.join(" && ")} && exec "$@"`, "sh", ...command]
}

/** Counts the processes of the groups that the kernel has killed at the memory limit. */
export function countOomKills(groups: readonly string[]): number {
  const texts = groups.flatMap((group) => ["memory.events", "memory.oom_control"].map((file) => join(group, file)))
  return texts.reduce((sum, file) => sum + Number(/^oom_kill (\d+)$/m.exec(readTextIfExists(file) ?? "")?.[1] ?? 0), 0)
}

export function processesInCgroups(groups: readonly string[]): number[] {
  const texts = groups.map((group) => readTextIfExists(join(group, "cgroup.procs")) ?? "")
  return [...new Set(texts.flatMap((text) => text.split("\n").filter(Boolean).map(Number)))]
}

/** Removes the control groups. Returns false while a group still has processes; the caller then tries again. */
export function removeCgroups(groups: readonly string[]): boolean {
  const isRemoved = groups.map(removeGroup).every(Boolean)
  for (const group of groups) {
    if (!isInScope(group)) removeGroup(dirname(group))
    // systemd removes a scope that has no process.
    else if (isRemoved) for (const pid of processesInCgroups([join(group, "..", PLACEHOLDER_GROUP)])) kill(pid, SIGKILL)
  }
  return isRemoved
}

function removeGroup(group: string): boolean {
  try {
    rmdirSync(group)
    return true
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ENOENT"
  }
}

/**
 * A transient scope of systemd, whose control group is delegated to ovl (systemd.io/CGROUP_DELEGATION).
 *
 * `Delegate=` on the daemon's own unit would not do. systemd starts a service in the unit's top group, and cgroup v2 refuses
 * processes there while groups below it have limits. So the daemon could not restart beside a running workload.
 */

/** This directory exists if systemd manages the host (sd_booted(3)). */
const SYSTEMD_BOOTED = "/run/systemd/system"
const START_TIMEOUT_MS = 30_000
/** This shell command keeps a scope alive: a scope ends with its last process, and a workload may have no process. */
const BECOME_PLACEHOLDER = "exec sleep 2147483647 </dev/null >/dev/null 2>&1\n"

export interface Scope {
  unit: string
  /** The pid of an idle process in the scope. Killing that process ends the scope. */
  placeholder: number
  /**
   * Keeps or ends the placeholder; call it once. Until then the placeholder ends with the daemon, so that no scope
   * stays without a record.
   */
  settle(isKept: boolean): void
}

/** Starts a systemd scope for the workload. Resolves with null if systemd does not run, or refuses. */
async function startScope(workload: string, controllers: readonly string[], log: Log): Promise<Scope | null> {
  if (!existsSync(SYSTEMD_BOOTED) || Bun.which("systemd-run") === null) return null
  // The scope of the workload's previous run may still be ending. An `@` would make it an instance, which no scope can be.
  const unit = `ovl-${workload.replace("@", ":")}-${crypto.getRandomValues(new Uint8Array(4)).toHex()}.scope`
  const slice = sliceOfService(readFileSync("/proc/self/cgroup", "utf8")) ?? "system.slice"
  // KillMode=process makes a shutdown end this workload after the daemon, like the workloads in the daemon's unit.
  const properties = [`Delegate=${controllers.join(" ")}`, "KillMode=process", "TasksMax=infinity"]
  const options = [`--unit=${unit}`, `--slice=${slice}`, `--description=ovl workload ${workload}`]
  const child = Bun.spawn(
    [
      ...["systemd-run", "--scope", "--quiet", "--collect", ...options],
      ...properties.map((property) => `--property=${property}`),
      ...["/bin/sh", "-s"],
    ],
    { cwd: "/", stdin: "pipe", stdout: "pipe", stderr: "pipe", detached: true },
  )
  child.unref()
  const timeout = setTimeout(() => child.kill(SIGKILL), START_TIMEOUT_MS)
  const input = child.stdin
  // The shell answers when it runs in the scope. A write fails if systemd-run has ended, and then no answer comes.
  const send = (line: string) =>
    Promise.try(() => input.write(line))
      .then(() => input.flush())
      .catch(() => {})
  await send("echo $$\n")
  const answer = await child.stdout.getReader().read()
  clearTimeout(timeout)
  const placeholder = Number(Buffer.from(answer.value ?? []).toString())
  if (placeholder > 0) {
    const end = () => Promise.try(() => input.end()).catch(() => {})
    return { unit, placeholder, settle: (isKept) => void (isKept ? send(BECOME_PLACEHOLDER).then(end) : end()) }
  }
  child.kill(SIGKILL)
  const why = (await new Response(child.stderr).text()).trim() || "no answer from systemd-run"
  log.warn("cannot start a scope, the workload's control group is outside systemd's slices", { workload, why })
  return null
}

/** Reads the slice of a system service from the text of its /proc/PID/cgroup. Returns null for any other process. */
export function sliceOfService(cgroups: string): string | null {
  return /^\d+:(?:name=systemd)?:(?:\/[^/\n]+\.slice)*\/([^/\n]+\.slice)\/[^/\n]+\.service$/m.exec(cgroups)?.[1] ?? null
}

/**
 * Reads a process's group, relative to the root of the hierarchy, from the text of its /proc/PID/cgroup. `controller`
 * is empty for cgroup v2.
 */
export function groupOfProcess(cgroups: string, controller: string): string | null {
  const lines = cgroups.split("\n").map((line) => /^\d+:([^:]*):(.*)$/.exec(line))
  return lines.find((fields) => fields?.[1]?.split(",").includes(controller))?.[2] ?? null
}
