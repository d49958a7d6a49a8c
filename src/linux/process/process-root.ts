/** The files of processes that have another mount namespace or root directory (proc_pid_root(5)). */
import { readFileSync, readlinkSync } from "node:fs"
import { isAbsolute, join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { listPids, programOf } from "./descriptors.ts"
import { fileId } from "../files/file-id.ts"

/** The kernel's limit of symbolic links in one path (path_resolution(7)). */
const LINKS_MAX = 40

/**
 * Returns the path by which this process reaches a file of process `pid`. The file need not exist. Symbolic links are
 * resolved here, because the kernel would follow an absolute link, such as /var/run, from this process's root.
 */
export function pathInRootOf(pid: number, path: string): string {
  const root = `/proc/${pid}/root`
  const rest = path.split("/")
  let resolved = "/"
  let links = 0
  while (rest.length > 0) {
    const next = join(resolved, rest.shift()!)
    const target = links < LINKS_MAX ? tryOr(null, () => readlinkSync(root + next)) : null
    if (target === null) {
      resolved = next
      continue
    }
    links++
    rest.unshift(...target.split("/"))
    if (isAbsolute(target)) resolved = "/"
  }
  return root + resolved
}

/** Whether each path means the same file for the process as for this thread. Null if the process cannot be examined. */
export function hasSameFiles(pid: number): boolean | null {
  if (fileId(`/proc/${pid}/root`) === null) return null
  return ["ns/mnt", "root"].every((entry) => fileId(`/proc/${pid}/${entry}`) === fileId(`/proc/thread-self/${entry}`))
}

/**
 * Returns the processes of this host's Docker engines. It reads all processes. The name alone does not suffice: any
 * user can give it to a process, and a container may run a dockerd of its own.
 */
export function dockerEngines(): number[] {
  const isRoot = (pid: number) => /^Uid:\s+0\s/m.test(readFileSync(`/proc/${pid}/status`, "utf8"))
  const isOnHost = (pid: number) =>
    ["net", "pid"].every((kind) => readlinkSync(`/proc/${pid}/ns/${kind}`) === readlinkSync(`/proc/self/ns/${kind}`))
  return listPids().filter((pid) => programOf(pid) === "dockerd" && tryOr(false, () => isRoot(pid) && isOnHost(pid)))
}
