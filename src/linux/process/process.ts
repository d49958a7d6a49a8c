/**
 * Identifies and signals processes, watches for their end, and enters their namespaces. Pids are reused, so a process
 * is identified by pid, start time and boot id.
 */
import { readFileSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import { errnoName, isErrno, LinuxError, nullOnErrno } from "../errno.ts"
import { closeAfter } from "../libc.ts"
import { CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWUTS, setns, unshare } from "../namespaces.ts"
import { closeWhenReadable } from "../runtime/readable.ts"
import { setPropagation } from "../files/mounts.ts"
import { check, lastErrno, libc } from "../ffi.ts"

/** The system call numbers of pidfd_open(2) and pidfd_getfd(2), for which older C libraries have no wrappers. */
const SYS_PIDFD_OPEN = 434
const SYS_PIDFD_GETFD = 438

/** A descriptor that refers to the process itself, so that a reused pid cannot be confused with it. */
export function pidfdOpen(pid: number): number {
  return check(Number(libc().calls.syscall(SYS_PIDFD_OPEN, pid, 0, 0, 0, 0)), `pidfd_open ${pid}`)
}

/** Returns a copy of another process's descriptor, as pidfd_getfd(2) does. */
export function copyDescriptor(pid: number, fd: number): number {
  const copy = (pidfd: number) => Number(libc().calls.syscall(SYS_PIDFD_GETFD, pidfd, fd, 0, 0, 0))
  return closeAfter(pidfdOpen(pid), (pidfd) => check(copy(pidfd), `pidfd_getfd ${pid}`))
}

export const SIGKILL = 9
export const SIGTERM = 15
export const SIGCONT = 18
export const SIGSTOP = 19

/**
 * Sends a signal to a process, and returns false if there is no such process. Signal 0 only checks whether a signal
 * could be sent.
 */
export function kill(pid: number, signal: number): boolean {
  if (libc().calls.kill(pid, signal) === 0) return true
  const errno = lastErrno()
  if (errnoName(errno) === "ESRCH") return false
  throw new LinuxError(`kill ${pid}`, errno)
}

/** State letter, parent and start time of /proc/<pid>/stat (proc_pid_stat(5)); null if there is no such process. */
function readStat(pid: number): { state: string; parent: number; startTime: number } | null {
  const text = nullOnErrno(["ENOENT", "ESRCH"], () => readFileSync(`/proc/${pid}/stat`, "latin1"))
  if (text === null) return null
  // The command name in parentheses may contain spaces and parentheses.
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ")
  return { state: fields[0]!, parent: Number(fields[1]), startTime: Number(fields[19]) }
}

/** Start time in clock ticks since boot; null if the process is gone. */
export function processStartTime(pid: number): number | null {
  return readStat(pid)?.startTime ?? null
}

/** Returns the pid of a process's parent, or null if the process is gone. */
export function parentOf(pid: number): number | null {
  return readStat(pid)?.parent ?? null
}

/** True if the process runs: it exists, is not a zombie and has the given start time. */
export function pidAlive(pid: number, startTime?: number): boolean {
  const stat = readStat(pid)
  if (stat === null || stat.state === "Z" || stat.state === "X") return false
  return startTime === undefined || stat.startTime === startTime
}

/** True if a signal has stopped the process. */
export function isStopped(pid: number): boolean {
  return readStat(pid)?.state === "T"
}

/** True if the process waits for a debugger or strace(1). */
export function isStoppedByTracer(pid: number): boolean {
  return readStat(pid)?.state === "t"
}

/** True if this process ignores SIGHUP, the lowest bit of the mask (proc_pid_status(5)). */
export function ignoresHangup(): boolean {
  return /^SigIgn:\s*[0-9a-f]*[13579bdf]$/m.test(readFileSync("/proc/self/status", "latin1"))
}

/** Random identifier of this boot; kernel objects of an earlier boot are gone. */
export function bootId(): string {
  return readFileSync("/proc/sys/kernel/random/boot_id", "latin1").trim()
}

/**
 * Calls `onExit` once when a process ends, whether or not it is a child. If the process has already ended, the call
 * comes in a later turn of the event loop. The returned function cancels the watch.
 */
export function watchExit(pid: number, onExit: () => void): () => void {
  try {
    // A pidfd becomes readable at the end of its process.
    return closeWhenReadable(pidfdOpen(pid), onExit)
  } catch (error) {
    if (!isErrno(error, "ESRCH")) throw error
    const immediate = setImmediate(onExit)
    return () => clearImmediate(immediate)
  }
}

export type NamespaceKind = "net" | "mount" | "uts"

const CLONE_FLAGS: Record<NamespaceKind, number> = { net: CLONE_NEWNET, mount: CLONE_NEWNS, uts: CLONE_NEWUTS }

function flagsOf(kinds: readonly NamespaceKind[]): number {
  return kinds.reduce((flags, kind) => flags | CLONE_FLAGS[kind], 0)
}

/**
 * Enters namespaces of a process permanently, for a program that then calls `execProgram`. If `kinds` includes `mount`,
 * that process's root becomes the root and working directory. Throws `not_found` (ESRCH) if the process is gone.
 */
export function enterProcess(pid: number, kinds: readonly NamespaceKind[]): void {
  closeAfter(pidfdOpen(pid), (fd) => setns(fd, flagsOf(kinds), `process ${pid}`))
}

/**
 * Moves this process into new namespaces permanently. With `mount`, its new mounts are private, and unmounts outside
 * propagate in, so that a namespace deleted outside does not stay pinned here.
 */
export function newNamespaces(kinds: readonly NamespaceKind[]): void {
  unshare(flagsOf(kinds))
  if (kinds.includes("mount")) setPropagation("/", "slave")
}

// The code below raises this process's limit of open files, since each waiting request has a connection and so a
// descriptor.

/** Descriptors that a daemon asks the kernel for: one for each waiting HTTP request, and some more. */
const OPEN_FILES_WANTED = 131_072

export interface OpenFilesLimit {
  /** The limit that is now in force. */
  limit: number
  /** True if the limit is lower than wanted and cannot be raised further. */
  short: boolean
}

/** Raises this process's limit of open files to `wanted`, or as far as the kernel allows; a higher limit is kept. */
export function raiseOpenFilesLimit(wanted = OPEN_FILES_WANTED): OpenFilesLimit {
  const { soft, hard } = openFilesLimit()
  if (soft < wanted) {
    // Raising the hard limit needs CAP_SYS_RESOURCE.
    const raised = hard < wanted && trySetOpenFilesLimit({ soft: wanted, hard: wanted })
    if (!raised) trySetOpenFilesLimit({ soft: Math.min(wanted, hard), hard })
  }
  const { soft: limit } = openFilesLimit()
  return { limit, short: limit < wanted }
}

// The code below checks the effective capabilities (capabilities(7)). Root in a container often lacks some, and the
// kernel's EPERM does not say which.

/**
 * CAP_NET_ADMIN for links, routes and rules; CAP_SYS_ADMIN for namespaces and mounts. Bits from
 * include/uapi/linux/capability.h.
 */
const REQUIRED_CAPABILITIES = { CAP_NET_ADMIN: 12n, CAP_SYS_ADMIN: 21n } as const
/** CAP_NET_RAW is needed only to receive the probes of other nodes. A node works without it. */
export const OPTIONAL_CAPABILITIES = { CAP_NET_RAW: 13n } as const

/** The names in `needed` that are not effective; `status` is the text of /proc/self/status. */
export function missingCapabilities(
  status: string,
  needed: Readonly<Record<string, bigint>> = REQUIRED_CAPABILITIES,
): string[] {
  const effective = /^CapEff:\s*([0-9a-f]+)$/m.exec(status)?.[1]
  if (effective === undefined) return []
  const bits = BigInt(`0x${effective}`)
  return Object.entries(needed).flatMap(([name, bit]) => ((bits >> bit) & 1n ? [] : [name]))
}

/** Throws `not_permitted` (forbidden) with the missing capabilities. */
export function requireCapabilities(): void {
  const missing = missingCapabilities(readFileSync("/proc/self/status", "utf8"))
  if (missing.length === 0) return
  throw new OvlError(
    "not_permitted",
    `starting: ${missing.join(" and ")} ${missing.length === 1 ? "is" : "are"} missing`,
    {
      kind: "forbidden",
      hint: "run the daemon as root with all capabilities; in a container, a privileged one",
    },
  )
}

const RLIMIT_NOFILE = 7

/** This process's RLIMIT_NOFILE. */
export function openFilesLimit(): { soft: number; hard: number } {
  const limit = new BigUint64Array(2)
  check(libc().calls.prlimit(0, RLIMIT_NOFILE, null, limit), "prlimit RLIMIT_NOFILE")
  return { soft: Number(limit[0]), hard: Number(limit[1]) }
}

/**
 * Sets RLIMIT_NOFILE. Returns false if the kernel refuses, because `hard` is raised without CAP_SYS_RESOURCE or beyond
 * fs.nr_open.
 */
function trySetOpenFilesLimit({ soft, hard }: { soft: number; hard: number }): boolean {
  const limit = new BigUint64Array([BigInt(soft), BigInt(hard)])
  return libc().calls.prlimit(0, RLIMIT_NOFILE, limit, null) === 0
}
