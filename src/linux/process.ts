/**
 * Identifies processes, watches for their end, enters their namespaces, and replaces this program. Pids are reused, so
 * a process is identified by pid, start time and boot id.
 */
import { accessSync, constants, existsSync, readFileSync, statSync, writeSync } from "node:fs"
import { OvlError, type OvlErrorOptions } from "../base/errors.ts"
import { errnoName, errnoText, isErrno } from "./errno.ts"
import {
  CLONE_NEWNET,
  CLONE_NEWNS,
  CLONE_NEWUTS,
  close,
  closeOnExecFrom,
  openFilesLimit,
  pidfdOpen,
  prepareExecve,
  setns,
  signalDefault,
  trySetOpenFilesLimit,
  unblockSignals,
  unshare,
} from "./libc.ts"
import { closeWhenReadable } from "./readable.ts"
import { setPropagation } from "./mounts.ts"
import { type NamespaceRef, openNamespace } from "./namespaces.ts"

const SIGPIPE = 13
const SIGXFSZ = 25
/** Used without PATH in the environment; includes sbin directories for root. */
const DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

/** State letter and start time of /proc/<pid>/stat (proc_pid_stat(5)); null if there is no such process. */
function readStat(pid: number): { state: string; startTime: number } | null {
  let text: string
  try {
    text = readFileSync(`/proc/${pid}/stat`, "latin1")
  } catch (error) {
    if (isErrno(error, "ENOENT", "ESRCH")) return null
    throw error
  }
  // The command name in parentheses may contain spaces and parentheses.
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ")
  return { state: fields[0]!, startTime: Number(fields[19]) }
}

/** Start time in clock ticks since boot; null if the process is gone. */
export function processStartTime(pid: number): number | null {
  return readStat(pid)?.startTime ?? null
}

/** True if the process runs: it exists, is not a zombie and has the given start time. */
export function pidAlive(pid: number, startTime?: number): boolean {
  const stat = readStat(pid)
  if (stat === null || stat.state === "Z" || stat.state === "X") return false
  return startTime === undefined || stat.startTime === startTime
}

/** True if this process ignores SIGHUP, the lowest bit of the mask (proc_pid_status(5)). */
export function ignoresHangup(): boolean {
  return /^SigIgn:\s*[0-9a-f]*[13579bdf]$/m.test(readFileSync("/proc/self/status", "latin1"))
}

/** Random identifier of this boot. */
export function bootId(): string {
  return readFileSync("/proc/sys/kernel/random/boot_id", "latin1").trim()
}

/**
 * Calls `onExit` once when a process ends, whether or not it is a child; in a later turn if it has already ended. The
 * returned function cancels the watch.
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
 * Enters namespaces of a process permanently, for a program that then calls `execProgram`. With `mount`, that process's
 * root becomes the root and working directory. Throws `not_found` (ESRCH) if it is gone.
 */
export function enterProcess(pid: number, kinds: readonly NamespaceKind[]): void {
  const fd = pidfdOpen(pid)
  try {
    setns(fd, flagsOf(kinds), `process ${pid}`)
  } finally {
    close(fd)
  }
}

/** Enters a network namespace permanently. */
export function enterNetwork(namespace: NamespaceRef): void {
  const fd = typeof namespace === "number" ? namespace : openNamespace(namespace)
  try {
    setns(fd, CLONE_NEWNET, String(namespace))
  } finally {
    if (typeof namespace === "string") close(fd)
  }
}

/**
 * Moves this process into new namespaces permanently. With `mount`, its new mounts are private, and unmounts outside
 * propagate in, so that a namespace deleted outside does not stay pinned here.
 */
export function newNamespaces(kinds: readonly NamespaceKind[]): void {
  unshare(flagsOf(kinds))
  if (kinds.includes("mount")) setPropagation("/", "slave")
}

/** The program could not be executed. `status` is a shell's exit status: 127 not found, 126 not executable. */
export class ExecError extends OvlError {
  readonly status: 126 | 127

  constructor(program: string, status: 126 | 127, why: string, options: OvlErrorOptions = {}) {
    super(status === 127 ? "command_not_found" : "command_not_executable", `${program}: ${why}`, {
      kind: "failed",
      ...options,
    })
    this.name = "ExecError"
    this.status = status
  }

  override get exitStatus(): number {
    return this.status
  }
}

/** Restores ignored signals and the signal mask, which Bun changed and execve keeps. */
export function resetSignals(): void {
  signalDefault(SIGPIPE)
  signalDefault(SIGXFSZ)
  unblockSignals()
}

/**
 * Replaces this program by another one, searched for as a shell does. Only descriptors 0, 1 and 2 stay open. Throws
 * `ExecError` on failure. The program starts in the control groups whose `cgroup.procs` are open as `cgroups`.
 */
export function execProgram(
  argv: readonly [string, ...string[]],
  env: Readonly<Record<string, string>>,
  cgroups: readonly number[] = [],
): never {
  const [program] = argv
  const environment = Object.entries(env).map(([name, value]) => `${name}=${value}`)
  const files = cgroups.length > 0 ? [findProgram(program, env.PATH)] : candidates(program, env.PATH)
  resetSignals()
  closeOnExecFrom(3)
  let denied: number | null = null
  for (const file of files) {
    const asProgram = prepareExecve(file, argv, environment)
    // A script without an interpreter line runs in a shell, as with execvp(3).
    const asScript = prepareExecve("/bin/sh", ["/bin/sh", file, ...argv.slice(1)], environment)
    if (cgroups.length > 0) joinCgroups(cgroups)
    let errno = asProgram()
    if (errnoName(errno) === "ENOEXEC") errno = asScript()
    const name = errnoName(errno)
    if (name === "EACCES") denied = errno
    else if (name !== "ENOENT" && name !== "ENOTDIR") denied ??= errno
  }
  if (denied !== null) throw new ExecError(program, 126, errnoText(denied) || errnoName(denied))
  // execve(2) reports a missing interpreter or dynamic loader as ENOENT too.
  if (files.some((file) => existsSync(file)))
    throw new ExecError(program, 127, "its interpreter does not exist, or its #! line ends with CRLF")
  throw new ExecError(program, 127, program.includes("/") ? errnoText(2) : "command not found")
}

/**
 * Call as the last step before execve: the runtime aborts when a limit of processes refuses it a thread, and it starts
 * threads to collect garbage and to compile. After a full collection none is running or due.
 */
function joinCgroups(cgroups: readonly number[]): void {
  const self = Buffer.from("0")
  Bun.gc(true)
  for (const fd of cgroups) writeSync(fd, self)
}

/** The file that `execProgram` executes. Throws its `ExecError` if there is none. */
function findProgram(program: string, path: string | undefined): string {
  const isFile = (file: string) => statSync(file, { throwIfNoEntry: false })?.isFile() ?? false
  const found = candidates(program, path).filter((file) => existsSync(file) && isFile(file))
  if (found.length === 0) throw new ExecError(program, 127, program.includes("/") ? errnoText(2) : "command not found")
  const file = found.find(isExecutable)
  if (file === undefined) throw new ExecError(program, 126, errnoText(13))
  return file
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** The paths to try, in order. */
function candidates(program: string, path: string | undefined): string[] {
  if (program === "") return []
  if (program.includes("/")) return [program]
  return (path === undefined || path === "" ? DEFAULT_PATH : path)
    .split(":")
    .map((directory) => (directory === "" ? `./${program}` : `${directory}/${program}`))
}

// Raises this process's limit of open files: each waiting request has a connection, which needs a descriptor.

/** Descriptors that a daemon asks the kernel for: one for each waiting HTTP request, and some more. */
const OPEN_FILES_WANTED = 131_072

export interface OpenFilesLimit {
  /** The limit now. */
  limit: number
  /** The limit is below the wanted one and cannot be raised further. */
  short: boolean
}

/** Raises the limit to `wanted`, or as far as the kernel allows; a higher limit is kept. */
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

// Checks the effective capabilities (capabilities(7)). Root in a container often lacks some, and the kernel's EPERM
// does not say which.

/**
 * CAP_NET_ADMIN for links, routes and rules; CAP_SYS_ADMIN for namespaces and mounts. Bits from
 * include/uapi/linux/capability.h.
 */
const REQUIRED_CAPABILITIES = { CAP_NET_ADMIN: 12n, CAP_SYS_ADMIN: 21n } as const
/** For receiving the probes of other nodes; a node works without it. */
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
