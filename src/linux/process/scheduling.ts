/** The scheduling priority of this process's threads (sched(7)). */
import { existsSync, writeFileSync } from "node:fs"
import { getPriority, setPriority } from "node:os"
import { check, libc } from "../ffi.ts"

const SCHED_OTHER = 0
const SCHED_RESET_ON_FORK = 0x4000_0000
const AUTOGROUP = "/proc/self/autogroup"

/**
 * Gives the calling thread a negative nice value. Other threads keep their value, and child processes start with 0.
 * Does nothing if the thread was started with a nice value or a policy of its own. Throws without CAP_SYS_NICE.
 */
export function raiseThreadPriority(nice: number): void {
  const policy = libc().calls.sched_getscheduler(0) & ~SCHED_RESET_ON_FORK
  if (policy !== SCHED_OTHER || getPriority() !== 0) return
  // The last argument is a `struct sched_param` with the real-time priority 0.
  check(libc().calls.sched_setscheduler(0, SCHED_OTHER | SCHED_RESET_ON_FORK, new Int32Array(1)), "sched_setscheduler")
  // On Linux a nice value belongs to one thread (setpriority(2), BUGS).
  setPriority(nice)
  // With autogroups, a nice value counts only within the session, so the session's group is raised too. That is done
  // only if this process leads the session, and never to a shell's session.
  if (libc().calls.getsid(0) === process.pid && existsSync(AUTOGROUP)) writeFileSync(AUTOGROUP, String(nice))
}
