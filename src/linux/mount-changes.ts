/**
 * Detects mounts and unmounts in this mount namespace with one system call: an open mountinfo reports them to poll(2)
 * (proc_pid_mounts(5)). Any poll of that descriptor consumes the event.
 */
import { closeSync, openSync } from "node:fs"
import { poll, POLLERR, POLLPRI } from "./libc.ts"

export class MountChanges {
  #fd: number | null

  constructor() {
    try {
      this.#fd = openSync("/proc/thread-self/mountinfo", "r")
    } catch {
      this.#fd = null
    }
  }

  /** True if something was mounted or unmounted since the last call, or if that is unknown. */
  hasChanged(): boolean {
    if (this.#fd === null) return true
    return (poll(this.#fd, POLLPRI, 0) & (POLLERR | POLLPRI)) !== 0
  }

  /** Closing twice is allowed. */
  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
    this.#fd = null
  }
}
