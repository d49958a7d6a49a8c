/** One process at a time creates, verifies or removes a lab: flock(2) on the lab's run directory. */
import { existsSync, fstatSync, statSync } from "node:fs"
import { OvlError } from "../base/errors.ts"
import { lockHolder } from "../linux/process/descriptors.ts"
import { HOST_MARKER_FILE } from "../linux/host/installed-service.ts"
import { close, O_RDONLY, open, tryLock } from "../linux/libc.ts"
import { isStopped, kill, SIGCONT, SIGSTOP } from "../linux/process/process.ts"
import { FAULTS_POLL_MS } from "./limits.ts"
import type { LabPaths } from "./paths.ts"

/** The most attempts to lock a lab while another process keeps deleting its run directory. */
const LOCK_ATTEMPTS_MAX = 8
/** Time to wait for another process that changes the faults. */
const FAULTS_WAIT_MS = 20_000

/** Locks the lab until the result is disposed. Errors: lab_busy (conflict), and lab_inside (conflict) on a lab host. */
export function lockLab(paths: LabPaths): Disposable {
  refuseOnLabHost()
  for (let attempt = 0; attempt < LOCK_ATTEMPTS_MAX; attempt++) {
    paths.createRunDir()
    const fd = open(paths.runDir, O_RDONLY)
    const locked = tryLock(fd)
    // `lab down` may have deleted the directory between open and lock: then the lock is on a deleted one.
    if (locked && isSameDirectory(fd, paths.runDir)) return { [Symbol.dispose]: () => close(fd) }
    close(fd)
    if (!locked) break
  }
  throw busy(paths)
}

/**
 * Blocks until no other command or daemon changes the faults: flock(2) on the data directory. A daemon that was stopped
 * by SIGSTOP while it held the lock is continued until it releases the lock. Errors: lab_busy.
 */
export function lockFaults(paths: LabPaths): Disposable {
  const fd = open(paths.dataDir, O_RDONLY)
  using stopAgain = new DisposableStack()
  for (const until = performance.now() + FAULTS_WAIT_MS; performance.now() < until; Bun.sleepSync(FAULTS_POLL_MS)) {
    if (tryLock(fd)) return { [Symbol.dispose]: () => close(fd) }
    const holder = lockHolder(fd)
    if (holder !== null && isStopped(holder) && kill(holder, SIGCONT)) stopAgain.defer(() => void kill(holder, SIGSTOP))
  }
  close(fd)
  throw busy(paths)
}

function busy({ lab }: LabPaths): OvlError {
  return new OvlError("lab_busy", `lab ${lab} is in use by another ovl process`, {
    hint: "try again when it has finished",
  })
}

function isSameDirectory(fd: number, path: string): boolean {
  if (!existsSync(path)) return false
  const held = fstatSync(fd)
  const onDisk = statSync(path)
  return held.ino === onDisk.ino && held.dev === onDisk.dev
}

/**
 * Refuses a command on a lab host. A lab host shares the machine's file system but does not see the labs' namespaces:
 * labs look incomplete from there, and `install` would write to the machine. Errors: lab_inside.
 */
export function refuseOnLabHost(command = "lab", reason = "labs are managed from the machine itself"): void {
  if (!existsSync(HOST_MARKER_FILE)) return
  throw new OvlError("lab_inside", `${command}: not possible on a lab host: ${reason}`, {
    hint: "exit the shell of `ovl lab exec`, then try again",
  })
}
