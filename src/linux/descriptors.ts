/** The processes of this host and their open descriptors, from /proc (proc_pid_fd(5)). */
import { fstatSync, readdirSync, readFileSync, readlinkSync, statSync } from "node:fs"
import { tryOr } from "../base/errors.ts"
import { libc } from "./ffi.ts"

export function listPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .map(Number)
}

/** Thread ids, oldest first; empty if the process has ended. */
export function threadsOf(pid: number): number[] {
  return tryOr([], () => readdirSync(`/proc/${pid}/task`).map(Number))
}

/** Empty if the process has ended, and without CONFIG_PROC_CHILDREN (proc_tid_children(5)). */
export function childrenOf(pid: number): number[] {
  const lists = threadsOf(pid).map((tid) =>
    tryOr("", () => readFileSync(`/proc/${pid}/task/${tid}/children`, "latin1")),
  )
  return lists.flatMap((list) => list.split(" ").filter(Boolean).map(Number))
}

export function withDescendants(pids: Iterable<number>): number[] {
  const all = new Set(pids)
  // The loop also visits what it adds.
  for (const pid of all) for (const child of childrenOf(pid)) all.add(child)
  return [...all]
}

/** The process that holds flock(2) on this file; null if none does. */
export function lockHolder(fd: number): number | null {
  const { dev, ino } = fstatSync(fd)
  const holds = (pid: number, its: string) => {
    const file = statSync(`/proc/${pid}/fd/${its}`)
    return file.dev === dev && file.ino === ino && /^lock:/m.test(readFileSync(`/proc/${pid}/fdinfo/${its}`, "latin1"))
  }
  // This list only gives candidates: on btrfs and overlayfs, its device differs from that of stat(2).
  const locks = tryOr("", () => readFileSync("/proc/locks", "latin1")).matchAll(/FLOCK .* (\d+) \w+:\w+:(\d+) /g)
  const candidates = [...locks].flatMap(([, pid, inode]) => (Number(inode) === ino ? Number(pid) : []))
  return candidates.find((pid) => descriptorsOf(pid).some((each) => tryOr(false, () => holds(pid, each.fd)))) ?? null
}

/** Empty for another user's process and for one that has ended. */
export function descriptorsOf(pid: number | "self"): { fd: string; target: string }[] {
  return tryOr([], () => readdirSync(`/proc/${pid}/fd`).map((fd) => ({ fd, target: targetOf(pid, fd) })))
}

/** A path, or a text such as `socket:[INODE]`; empty if the descriptor is closed. */
export function targetOf(pid: number | "self", fd: string): string {
  return tryOr("", () => readlinkSync(`/proc/${pid}/fd/${fd}`))
}

/** The program's short name; null if the process has ended. */
export function programOf(pid: number): string | null {
  return tryOr(null, () => readFileSync(`/proc/${pid}/comm`, "utf8").trim())
}

// The descriptors that this process's event loops wait for, from /proc (proc_pid_fdinfo(5)).

export function epollInstances(): number[] {
  return descriptorsOf("self").flatMap(({ fd, target }) => (target === "anon_inode:[eventpoll]" ? Number(fd) : []))
}

/** A line for each descriptor that the instance waits for, with the inode of its file; empty if it was closed. */
export function epollInfo(epoll: number): string {
  return tryOr("", () => readFileSync(`/proc/self/fdinfo/${epoll}`, "latin1"))
}

/** `info`: of `epollInfo`. A socket's inode number differs from that of an earlier socket with the same descriptor. */
export function watchedFiles(info: string): { fd: number; inode: string }[] {
  return Array.from(info.matchAll(/\ntfd: +(\d+).* ino:(\w+)/g), ([, fd, inode]) => ({ fd: Number(fd), inode: inode! }))
}

// The capacity of a pipe (F_SETPIPE_SZ in fcntl(2)).

const F_SETPIPE_SZ = 1_031

/** Lets a pipe hold this many bytes, so that its ends wake each other less often. Failures, as for a file, are ignored. */
export function enlargePipe(fd: number, bytes: number): void {
  libc().calls.fcntl(fd, F_SETPIPE_SZ, bytes)
}
