/**
 * A control group for each test host, which the host sees as the root of the hierarchy with the controller `pids`. Groups
 * belong to the real machine, so those of workloads would otherwise outlive a power cut.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync } from "node:fs"
import { join } from "node:path"
import type { TestHost } from "../support/host.ts"
import { untilSync } from "../support/wait.ts"

const V1 = "/sys/fs/cgroup/pids"
const HIERARCHY = existsSync(V1) ? V1 : "/sys/fs/cgroup"
const REMOVE_TIMEOUT_MS = 10_000

/** The path of the group in the text of /proc/PID/cgroup. */
function groupIn(text: string): string {
  return (HIERARCHY === V1 ? /^\d+:pids:(.*)$/m : /^0::(.*)$/m).exec(text)?.[1] ?? "/"
}

/** False where a service manager has put this process into a group that workloads would leave, unless OVL_TEST_CGROUPS=1. */
export function mayUseControlGroups(): boolean {
  const isPermitted = process.env.OVL_TEST_CGROUPS === "1" || groupIn(readFileSync("/proc/self/cgroup", "utf8")) === "/"
  const isWritable = Bun.spawnSync(["test", "-w", join(HIERARCHY, "cgroup.procs")]).success
  return isPermitted && isWritable
}

/** The limit of a process of the machine; null without one. */
export function pidsLimitOf(machine: TestHost, pid: number): number | null {
  const file = join(HIERARCHY, groupIn(machine.read(`/proc/${pid}/cgroup`)), "pids.max")
  return (existsSync(file) && Number(readFileSync(file, "utf8"))) || null
}

export class HostGroup {
  readonly #path = join(HIERARCHY, `ovl-chores-${crypto.randomUUID()}`)

  constructor(machine: TestHost) {
    mkdirSync(this.#path)
    process.on("exit", this.remove)
    // In place of the former mount, not on top: runc takes the hierarchy's root from the first line of mountinfo.
    machine.sh(`set -e; mkdir /run/group; mount --bind ${this.#path} /run/group
      umount -l ${HIERARCHY}; mount --move /run/group ${HIERARCHY}; rmdir /run/group`)
  }

  /** The groups of workloads. */
  children(): string[] {
    return groupsBelow(this.#path).filter((path) => path !== join(this.#path, "ovl"))
  }

  /** Call when the machine was killed. A group is busy until its last process has ended. */
  readonly remove = (): void => {
    process.off("exit", this.remove)
    let failure: unknown
    const isRemoved = () => {
      try {
        if (existsSync(this.#path)) for (const path of [...groupsBelow(this.#path), this.#path]) rmdirSync(path)
        return true
      } catch (error) {
        failure = error
        return false
      }
    }
    untilSync(isRemoved, () => `${this.#path} is removed: ${failure}`, { timeoutMs: REMOVE_TIMEOUT_MS, pauseMs: 20 })
  }
}

/** Children before their parents. */
function groupsBelow(path: string): string[] {
  const children = readdirSync(path, { withFileTypes: true }).filter((entry) => entry.isDirectory())
  return children.flatMap(({ name }) => [...groupsBelow(join(path, name)), join(path, name)])
}
