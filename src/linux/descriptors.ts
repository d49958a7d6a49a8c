/** The processes of this host and their open descriptors, from /proc (proc_pid_fd(5)). */
import { readdirSync, readFileSync, readlinkSync } from "node:fs"

export function listPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
}

/** Empty for another user's process and for one that has ended. */
export function descriptorsOf(pid: number): { fd: string; target: string }[] {
  try {
    return readdirSync(`/proc/${pid}/fd`).map((fd) => ({ fd, target: targetOf(pid, fd) }))
  } catch {
    return []
  }
}

/** A path, or a text such as `socket:[INODE]`; empty if the descriptor is closed. */
export function targetOf(pid: number, fd: string): string {
  try {
    return readlinkSync(`/proc/${pid}/fd/${fd}`)
  } catch {
    return ""
  }
}

/** The program's short name; null if the process has ended. */
export function programOf(pid: number): string | null {
  try {
    return readFileSync(`/proc/${pid}/comm`, "utf8").trim()
  } catch {
    return null
  }
}
