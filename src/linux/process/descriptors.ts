/** The processes of this host and their open descriptors, from /proc (proc_pid_fd(5)). */
import { fstatSync, readdirSync, readFileSync, readlinkSync, statSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { libc } from "../ffi.ts"
import { readTextOrEmpty } from "../files/atomic-files.ts"

export function listPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
}

/** Returns the thread ids of a process, oldest first, or none if the process has ended. */
export function threadsOf(pid: number): number[] {
  return tryOr([], () => readdirSync(`/proc/${pid}/task`).map(Number))
}

/**
 * Returns the pids of a process's children. The list is empty if the process has ended, or if the kernel lacks
 * CONFIG_PROC_CHILDREN (proc_tid_children(5)).
 */
export function childrenOf(pid: number): number[] {
  const lists = threadsOf(pid).map((tid) => readTextOrEmpty(`/proc/${pid}/task/${tid}/children`))
  return lists.flatMap((list) => list.split(" ").filter(Boolean).map(Number))
}

export function withDescendants(pids: Iterable<number>): number[] {
  const all = new Set(pids)
  // The loop also visits the children that it adds, and so finds all descendants.
  for (const pid of all) for (const child of childrenOf(pid)) all.add(child)
  return [...all]
}

/** Returns the pid of the process that holds flock(2) on this file, or null if no process does. */
export function lockHolder(fd: number): number | null {
  const { dev, ino } = fstatSync(fd)
  const holds = (pid: number, its: string) => {
    const file = statSync(`/proc/${pid}/fd/${its}`)
    return file.dev === dev && file.ino === ino && holdsLock(pid, its)
  }
  // /proc/locks only gives candidates, because on btrfs and overlayfs its device number differs from that of stat(2).
  const locks = readTextOrEmpty("/proc/locks").matchAll(/FLOCK .* (\d+) \w+:\w+:(\d+) /g)
  const candidates = [...locks].flatMap(([, pid, inode]) => (Number(inode) === ino ? Number(pid) : []))
  return candidates.find((pid) => descriptorsOf(pid).some((each) => tryOr(false, () => holds(pid, each.fd)))) ?? null
}

/** Returns the pids of all processes that hold flock(2) on any file. Reading /proc/locks takes some milliseconds. */
export function lockingPids(): number[] {
  const locks = readTextOrEmpty("/proc/locks").matchAll(/^\d+: FLOCK +\w+ +\w+ +(\d+) /gm)
  return [...new Set(locks.map(([, pid]) => Number(pid)))]
}

/** Whether a process holds a lock through this descriptor. */
export function holdsLock(pid: number, fd: string): boolean {
  return tryOr(false, () => /^lock:/m.test(readFileSync(`/proc/${pid}/fdinfo/${fd}`, "latin1")))
}

/**
 * Lists the open descriptors of a process. The list is empty for another user's process and for a process that has
 * ended.
 */
export function descriptorsOf(pid: number | "self"): { fd: string; target: string }[] {
  return tryOr([], () => readdirSync(`/proc/${pid}/fd`).map((fd) => ({ fd, target: targetOf(pid, fd) })))
}

/**
 * Returns what a descriptor refers to: a path, or a text such as `socket:[INODE]`. The result is empty if the
 * descriptor is closed.
 */
export function targetOf(pid: number | "self", fd: string): string {
  return tryOr("", () => readlinkSync(`/proc/${pid}/fd/${fd}`))
}

/** The program's short name; null if the process has ended. */
export function programOf(pid: number): string | null {
  return tryOr(null, () => readFileSync(`/proc/${pid}/comm`, "utf8").trim())
}

// The functions below find the descriptors that this process's event loops wait for, from /proc (proc_pid_fdinfo(5)).

export function epollInstances(): number[] {
  return descriptorsOf("self").flatMap(({ fd, target }) => (target === "anon_inode:[eventpoll]" ? Number(fd) : []))
}

/**
 * Returns the fdinfo text of an epoll instance, which has a line with the inode of each watched descriptor. The text is
 * empty if the instance was closed.
 */
export function epollInfo(epoll: number): string {
  return readTextOrEmpty(`/proc/self/fdinfo/${epoll}`)
}

/**
 * Parses the result of `epollInfo` into descriptors and inodes. The inode tells a socket from an earlier socket with
 * the same descriptor.
 */
export function watchedFiles(info: string): { fd: number; inode: string }[] {
  return Array.from(info.matchAll(/\ntfd: +(\d+).* ino:(\w+)/g), ([, fd, inode]) => ({ fd: Number(fd), inode: inode! }))
}

// The command of fcntl(2) that sets the capacity of a pipe.

const F_SETPIPE_SZ = 1_031

/**
 * Lets a pipe hold this many bytes, so that its ends wake each other less often. Failures are ignored, for example if
 * `fd` is a file.
 */
export function enlargePipe(fd: number, bytes: number): void {
  libc().calls.fcntl(fd, F_SETPIPE_SZ, bytes)
}
