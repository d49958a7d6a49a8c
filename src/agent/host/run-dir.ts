/** The run directory: socket, lock, workloads and the host's saved state. It does not survive a reboot. */
import {
  chmodSync,
  chownSync,
  ftruncateSync,
  mkdirSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from "node:fs"
import { dirname, join, relative, resolve } from "node:path"
import { OvlError, tryOr } from "../../base/errors.ts"
import { descriptorsOf, holdsLock, lockingPids, threadsOf } from "../../linux/process/descriptors.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { fileId } from "../../linux/files/file-id.ts"
import { groupId } from "../../linux/host/group-id.ts"
import { hasService } from "../../linux/host/installed-service.ts"
import { close, O_CLOEXEC, O_CREAT, O_RDWR, open, tryLock } from "../../linux/libc.ts"
import { nearestExisting } from "../../linux/files/mounts.ts"
import { OWN_NETWORK } from "../../linux/namespaces.ts"
import { isStopped } from "../../linux/process/process.ts"
import { readTextIfExists, writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { statsOf } from "./damaged-files.ts"
import { ensurePrivateDir } from "./identity.ts"

export function socketPath(runDir: string): string {
  return join(runDir, "ovl.sock")
}

export function pidFile(runDir: string): string {
  return join(runDir, "ovl.pid")
}

export function workloadsDir(runDir: string): string {
  return join(runDir, "workloads")
}

/** Exists while `ovl down` or `ovl uninstall` stops the daemon, whose workloads then end too. */
export function goingDownFile(runDir: string): string {
  return join(runDir, "going-down")
}

/**
 * Runs `stop` while a marker file exists. A daemon that is stopped during that time first withdraws its endpoints from
 * their services.
 */
export async function whileGoingDown<T>(runDir: string, stop: () => Promise<T>): Promise<T> {
  nullOnErrno(["ENOENT", "ENOSPC", "EROFS"], () => writeFileSync(goingDownFile(runDir), ""))
  try {
    return await stop()
  } finally {
    rmSync(goingDownFile(runDir), { force: true })
  }
}

/** Path of the file that holds the error with which the clean-up after `ovl leave` has failed. */
export function cleanUpFailureFile(runDir: string): string {
  return join(runDir, "cleanup-failure")
}

/** Path of the file that says why a daemon with a preshared token is not a node yet: JSON with `message` and `hint`. */
export function waitReasonFile(runDir: string): string {
  return join(runDir, "waiting.json")
}

/** Path of the file that holds the host's kernel settings from before ovl changed them. */
export function kernelStateFile(runDir: string): string {
  return join(runDir, "kernel.json")
}

/** Path of the file that names the daemon's data directory, for `ovl down --all`. */
export function dataDirFile(runDir: string): string {
  return join(runDir, "data-dir")
}

export function recordDataDir(runDir: string, dataDir: string): void {
  // Remove a directory at the file's path first, because the atomic write's rename cannot replace it.
  if (statsOf(dataDirFile(runDir))?.isDirectory()) rmSync(dataDirFile(runDir), { recursive: true })
  writeFileAtomic(dataDirFile(runDir), `${resolve(dataDir)}\n`, 0o600)
}

/**
 * Returns the data directory that a daemon has recorded, or null if none has. The recorded path must end in a newline,
 * because a truncated path would name another directory.
 */
export function recordedDataDir(runDir: string): { path: string } | "damaged" | null {
  if (!statsOf(dataDirFile(runDir))) return null
  const path = /^(\/[^\0]*)\n$/.exec(readTextIfExists(dataDirFile(runDir)) ?? "")?.[1]
  return path === undefined ? "damaged" : { path }
}

/** Creates the directory for root; members of the group `ovl`, if it exists, may pass through to the socket. */
export function prepareRunDir(runDir: string): void {
  ensurePrivateDir(runDir)
  for (const file of [cleanUpFailureFile(runDir), waitReasonFile(runDir)]) rmSync(file, { force: true })
  const group = groupId("ovl")
  if (group !== null) {
    chownSync(runDir, 0, group)
    chmodSync(runDir, 0o710)
  }
  mkdirSync(workloadsDir(runDir), { recursive: true, mode: 0o700 })
}

/**
 * The lock on `<run-dir>/ovl.pid` allows one daemon per run directory. The kernel releases it when the process ends,
 * and keeps it when the file is deleted. The pid in the file is for `ovl down` and for people.
 */
export interface DaemonLock {
  /** Creates and locks the pid file again if it was deleted or replaced. Returns whether it has done so. */
  restore(): boolean
  release(): void
}

/** Locks the pid file and writes this pid to it. Throws `daemon_running` (conflict) with the other daemon's pid. */
export function acquireDaemonLock(runDir: string): DaemonLock {
  // A restart finds the former daemon's pid file, and is spared the search.
  const other = statsOf(pidFile(runDir)) ? null : daemonWithoutPidFile(runDir)
  if (other !== null) throw daemonRunning(runDir, other)
  let fd = lockPidFile(runDir)
  return {
    restore() {
      if (fileId(`/proc/self/fd/${fd}`) === fileId(pidFile(runDir))) return false
      const former = fd
      fd = lockPidFile(runDir)
      close(former)
      return true
    },
    release: () => close(fd),
  }
}

/** A command that looks for the daemon holds the lock for a moment, in `isLocked`. */
const LOCK_RETRY = { tries: 10, pauseMs: 10 }

function lockPidFile(runDir: string): number {
  const fd = open(pidFile(runDir), O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
  try {
    for (let tries = 1; !tryLock(fd); tries++) {
      if (tries === LOCK_RETRY.tries) throw daemonRunning(runDir, readPid(runDir))
      Bun.sleepSync(LOCK_RETRY.pauseMs)
    }
    ftruncateSync(fd, 0)
    writeSync(fd, `${process.pid}\n`)
    return fd
  } catch (error) {
    close(fd)
    throw error
  }
}

function daemonRunning(runDir: string, pid: number | null): OvlError {
  const message = `cannot start: a daemon${pid ? ` (pid ${pid})` : ""} already runs on ${runDir}`
  const second = "a second daemon on this machine needs its own --run-dir, --data-dir and network namespace"
  const running = hasService() ? `\`systemctl restart ovl\` restarts the service; ${second}` : second
  const hint =
    pid !== null && isStopped(pid) ? `it is stopped by a signal; continue it: \`kill -CONT ${pid}\`` : running
  return new OvlError("daemon_running", message, { hint })
}

/** Pid of the running daemon, or null. The daemon is also found after its files were deleted. */
export function runningDaemon(runDir: string): number | null {
  return isLocked(runDir) ? readPid(runDir) : daemonWithoutPidFile(runDir)
}

/** Pid of a daemon in this thread's network namespace, whatever its run directory and its files are; or null. */
export function daemonInThisNetwork(): number | null {
  const own = fileId(OWN_NETWORK)
  // All threads are compared, because the daemon's main thread visits other namespaces.
  const isHere = (pid: number) => threadsOf(pid).some((tid) => fileId(`/proc/${pid}/task/${tid}/ns/net`) === own)
  return lockedPidFiles().find(({ pid }) => isHere(pid))?.pid ?? null
}

/** Finds a process that holds the lock of a pid file which was deleted from this run directory, or is hidden there. */
function daemonWithoutPidFile(runDir: string): number | null {
  const existing = nearestExisting(resolve(runDir))
  const real = tryOr(existing, () => realpathSync(existing))
  const path = pidFile(join(real, relative(existing, resolve(runDir))))
  // The hosts of a lab have the same paths, so the process must also see the same directory at the path.
  const seesSameDirectory = (pid: number) =>
    fileId(`/proc/${pid}/root${real}`) === fileId(real) &&
    (real === dirname(path) || fileId(`/proc/${pid}/root${dirname(path)}`) === null)
  const isLost = ({ pid, ...held }: LockedPidFile) =>
    held.path === path && held.identity !== fileId(path) && seesSameDirectory(pid)
  return lockedPidFiles().find(isLost)?.pid ?? null
}

interface LockedPidFile {
  pid: number
  /** The path by which the process has opened the file. */
  path: string
  identity: string | null
}

/** Lists the pid files that processes have locked. A file of another user does not count, since anybody can lock one. */
function lockedPidFiles(): LockedPidFile[] {
  return lockingPids().flatMap((pid) =>
    descriptorsOf(pid).flatMap(({ fd, target }) => {
      const path = target.replace(/ \(deleted\)$/, "")
      if (path !== pidFile(dirname(path)) || !holdsLock(pid, fd)) return []
      const link = `/proc/${pid}/fd/${fd}`
      const isOwnUsers = tryOr(false, () => statSync(link).uid === process.geteuid?.())
      return isOwnUsers ? { pid, path, identity: fileId(link) } : []
    }),
  )
}

/** Whether a daemon holds the lock on the pid file, whatever the file's content is. */
export function isLocked(runDir: string): boolean {
  const fd = tryOr(null, () => open(pidFile(runDir), O_RDWR | O_CLOEXEC))
  if (fd === null) return false
  try {
    return !tryLock(fd)
  } finally {
    close(fd)
  }
}

/** Reads the pid file. The number must end in a newline, because a truncated number would name another process. */
function readPid(runDir: string): number | null {
  const text = readTextIfExists(pidFile(runDir)) ?? ""
  return /^[1-9]\d*\n$/.test(text) ? Number(text) : null
}
