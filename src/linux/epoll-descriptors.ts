/** The descriptors that this process's event loops wait for, from /proc (proc_pid_fdinfo(5)). */
import { readdirSync, readFileSync, readlinkSync } from "node:fs"

export function epollInstances(): number[] {
  return readdirSync("/proc/self/fd").map(Number).filter(isEpoll)
}

/** None if the instance was closed. */
export function descriptorsOfEpoll(epoll: number): number[] {
  try {
    const info = readFileSync(`/proc/self/fdinfo/${epoll}`, "latin1")
    return Array.from(info.matchAll(/\ntfd: +(\d+)/g), ([, fd]) => Number(fd))
  } catch {
    return []
  }
}

function isEpoll(fd: number): boolean {
  try {
    return readlinkSync(`/proc/self/fd/${fd}`) === "anon_inode:[eventpoll]"
  } catch {
    // The descriptor of the directory listing is closed by now.
    return false
  }
}
