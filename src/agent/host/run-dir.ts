/** The run directory: socket, lock, workloads and the host's saved state. It does not survive a reboot. */
import { chmodSync, chownSync, ftruncateSync, mkdirSync, rmSync, writeFileSync, writeSync } from "node:fs"
import { join, resolve } from "node:path"
import { OvlError, tryOr } from "../../base/errors.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { groupId } from "../../linux/group-id.ts"
import { close, O_CLOEXEC, O_CREAT, O_RDWR, open, tryLock } from "../../linux/libc.ts"
import { readTextIfExists, writeFileAtomic } from "./atomic-files.ts"
import { statsOf } from "./damaged-files.ts"
import { ensurePrivateDir } from "./identity.ts"

export function socketPath(runDir: string): string {
  return join(runDir, "ovl.sock")
}

export function pidFile(runDir: string): string {
  return join(runDir, "ovl.pid")
}

/** Exists while `ovl down` or `ovl uninstall` stops the daemon, whose workloads then end too. */
export function goingDownFile(runDir: string): string {
  return join(runDir, "going-down")
}

/** A daemon that is stopped meanwhile first withdraws its members from their services. */
export async function whileGoingDown<T>(runDir: string, stop: () => Promise<T>): Promise<T> {
  nullOnErrno(["ENOENT", "ENOSPC", "EROFS"], () => writeFileSync(goingDownFile(runDir), ""))
  try {
    return await stop()
  } finally {
    rmSync(goingDownFile(runDir), { force: true })
  }
}

/** Holds the error with which the clean-up after `ovl leave` has failed. */
export function cleanUpFailureFile(runDir: string): string {
  return join(runDir, "cleanup-failure")
}

/** The host's settings before ovl changed them. */
export function kernelStateFile(runDir: string): string {
  return join(runDir, "kernel.json")
}

/** Holds the path of the daemon's data directory, for `ovl down --all`. */
export function dataDirFile(runDir: string): string {
  return join(runDir, "data-dir")
}

export function recordDataDir(runDir: string, dataDir: string): void {
  // A rename cannot replace a directory.
  if (statsOf(dataDirFile(runDir))?.isDirectory()) rmSync(dataDirFile(runDir), { recursive: true })
  writeFileAtomic(dataDirFile(runDir), `${resolve(dataDir)}\n`, 0o600)
}

/** Null where no daemon has recorded it. A truncated path would name another directory, so it must end in a newline. */
export function recordedDataDir(runDir: string): { path: string } | "damaged" | null {
  if (!statsOf(dataDirFile(runDir))) return null
  const path = /^(\/[^\0]*)\n$/.exec(readTextIfExists(dataDirFile(runDir)) ?? "")?.[1]
  return path === undefined ? "damaged" : { path }
}

/** Creates the directory for root; members of the group `ovl`, if it exists, may pass through to the socket. */
export function prepareRunDir(runDir: string): void {
  ensurePrivateDir(runDir)
  rmSync(cleanUpFailureFile(runDir), { force: true })
  const group = groupId("ovl")
  if (group !== null) {
    chownSync(runDir, 0, group)
    chmodSync(runDir, 0o710)
  }
  mkdirSync(join(runDir, "workloads"), { recursive: true, mode: 0o700 })
}

/**
 * The lock on `<run-dir>/ovl.pid` allows one daemon per run directory. The kernel releases it when the process ends.
 * The pid in the file is for `ovl down` and for people.
 */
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
  return isLocked(runDir) ? readPid(runDir) : null
}

/** True while a daemon runs, whatever the file holds. */
export function isLocked(runDir: string): boolean {
  const fd = tryOr(null, () => open(pidFile(runDir), O_RDWR | O_CLOEXEC))
  if (fd === null) return false
  try {
    return !tryLock(fd)
  } finally {
    close(fd)
  }
}

/** A truncated number would name another process, so it must end in a newline. */
function readPid(runDir: string): number | null {
  const text = readTextIfExists(pidFile(runDir)) ?? ""
  return /^[1-9]\d*\n$/.test(text) ? Number(text) : null
}
