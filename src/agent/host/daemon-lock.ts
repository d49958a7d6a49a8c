/**
 * The lock on `<run-dir>/ovl.pid` allows one daemon per run directory. The kernel releases it when the process ends.
 * The pid in the file is for `ovl down` and for people.
 */
import { readFileSync, writeSync, ftruncateSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import { close, O_CLOEXEC, O_CREAT, O_RDWR, open, tryLock } from "../../linux/libc.ts"
import { pidFile } from "./run-dir.ts"

export interface DaemonLock {
  release(): void
}

/** Throws `daemon_running` (conflict) with the pid of the other daemon. */
export function acquireDaemonLock(runDir: string): DaemonLock {
  const fd = open(pidFile(runDir), O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
  if (!tryLock(fd)) {
    close(fd)
    const pid = readPid(runDir)
    throw new OvlError(
      "daemon_running",
      `cannot start: a daemon${pid ? ` (pid ${pid})` : ""} already runs on ${runDir}`,
      {
        kind: "conflict",
        hint: "a second daemon on this machine needs its own --run-dir, --data-dir and network namespace",
      },
    )
  }
  ftruncateSync(fd, 0)
  writeSync(fd, `${process.pid}\n`)
  return { release: () => close(fd) }
}

/** Pid of the running daemon, or null. */
export function runningDaemon(runDir: string): number | null {
  let fd: number
  try {
    fd = open(pidFile(runDir), O_RDWR | O_CLOEXEC)
  } catch {
    return null
  }
  try {
    return tryLock(fd) ? null : readPid(runDir)
  } finally {
    close(fd)
  }
}

function readPid(runDir: string): number | null {
  try {
    const pid = Number(readFileSync(pidFile(runDir), "utf8").trim())
    return Number.isInteger(pid) && pid > 0 ? pid : null
  } catch {
    return null
  }
}
