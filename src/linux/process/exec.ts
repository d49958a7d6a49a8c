/** Replaces this program by another one (execve(2)), as a shell would start it. */
import { accessSync, constants, existsSync, statSync } from "node:fs"
import { OvlError, type OvlErrorOptions, tryOr } from "../../base/errors.ts"
import { errnoName, errnoText } from "../errno.ts"
import { check, cstring, lastErrno, libc, ptr } from "../ffi.ts"
import { maySetGroups } from "../host/user-namespace.ts"

/** The system call number of close_range(2), for which older C libraries have no wrapper. */
const SYS_CLOSE_RANGE = 436
const CLOSE_RANGE_CLOEXEC = 4
const SIG_SETMASK = 2
const F_SETFD = 2

/** The number of the first descriptor that `execProgram` passes on in addition to the standard descriptors. */
export const INHERITED_FD = 4

const SIGPIPE = 13
const SIGXFSZ = 25
/** The search path if the environment has no PATH. It includes the sbin directories for root. */
export const DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

/** The program could not be executed. `status` is a shell's exit status: 127 not found, 126 not executable. */
export class ExecError extends OvlError {
  readonly status: 126 | 127
  readonly why: string

  constructor(program: string, status: 126 | 127, why: string, options: OvlErrorOptions = {}) {
    super(status === 127 ? "command_not_found" : "command_not_executable", `${program}: ${why}`, {
      kind: "failed",
      ...options,
    })
    this.name = "ExecError"
    this.status = status
    this.why = why
  }

  override get exitStatus(): number {
    return this.status
  }
}

/** Resets the signals that Bun ignores and the signal mask, because execve(2) would keep both. */
function resetSignals(): void {
  const { calls } = libc()
  for (const signal of [SIGPIPE, SIGXFSZ]) calls.signal(signal, null)
  const none = new Uint8Array(128)
  calls.sigemptyset(none)
  check(calls.sigprocmask(SIG_SETMASK, none, null), "sigprocmask")
}

/** Makes execve(2) close all descriptors except 0, 1 and 2. */
export function closeOnExec(): void {
  check(Number(libc().calls.syscall(SYS_CLOSE_RANGE, 3, 0xffffffff, CLOSE_RANGE_CLOEXEC, 0, 0)), "close_range")
}

/**
 * Replaces this program by another, which is searched for as a shell does. Only descriptors 0, 1 and 2 stay open,
 * those in `inherited`, which the program gets as INHERITED_FD and the following numbers, and those in `kept`, which
 * keep their numbers. Throws `ExecError` on failure.
 */
export function execProgram(
  argv: readonly [string, ...string[]],
  env: Readonly<Record<string, string>>,
  inherited: readonly number[] = [],
  kept: readonly number[] = [],
): never {
  const [program] = argv
  const environment = assignments(env)
  const files = candidates(program, env.PATH)
  resetSignals()
  closeOnExec()
  for (const [index, fd] of inherited.entries()) check(libc().calls.dup2(fd, INHERITED_FD + index), "dup2")
  for (const fd of kept) libc().calls.fcntl(fd, F_SETFD, 0)
  let denied: number | null = null
  for (const file of files) {
    let errno = execve(file, argv, environment)
    // A script without an interpreter line runs in a shell, as with execvp(3).
    if (errnoName(errno) === "ENOEXEC") errno = execve("/bin/sh", ["/bin/sh", file, ...argv.slice(1)], environment)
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
 * Starts `program`, which is this program, again under the same name and with another environment. The descriptors in
 * `kept` stay open. Unlike `execProgram`, it leaves the signals alone, so the caller can go on if it returns.
 */
export function tryRestart(
  program: string,
  args: readonly string[],
  env: Readonly<Record<string, string>>,
  kept: readonly number[],
): void {
  // Bun has no FFI if it could not map its space for code. Its own execve keeps no descriptor, and may abort on failure.
  if (tryOr(null, libc) === null) process.execve?.(program, [process.argv0, ...args], env)
  for (const fd of kept) libc().calls.fcntl(fd, F_SETFD, 0)
  execve(program, [process.argv0, ...args], assignments(env))
}

function assignments(env: Readonly<Record<string, string>>): string[] {
  return Object.entries(env).map(([name, value]) => `${name}=${value}`)
}

/** Throws the `ExecError` that `execProgram` would, if the program cannot be executed. */
export function checkProgram(program: string, path: string | undefined): void {
  const isFile = (file: string) => statSync(file, { throwIfNoEntry: false })?.isFile() ?? false
  const found = candidates(program, path).filter((file) => existsSync(file) && isFile(file))
  if (found.length === 0) throw new ExecError(program, 127, program.includes("/") ? errnoText(2) : "command not found")
  if (!found.some(isExecutable)) throw new ExecError(program, 126, errnoText(13))
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** Returns the paths at which to try the program, in order. */
function candidates(program: string, path: string | undefined): string[] {
  if (program === "") return []
  if (program.includes("/")) return [program]
  return (path === undefined || path === "" ? DEFAULT_PATH : path)
    .split(":")
    .map((directory) => (directory === "" ? `./${program}` : `${directory}/${program}`))
}

/** Replaces this program. Returns the error number if that fails. */
function execve(file: string, argv: readonly string[], env: readonly string[]): number {
  const strings = [file, ...argv, ...env].map(cstring)
  const pointer = (index: number): bigint => BigInt(ptr(strings[index]!))
  const argvPointers = new BigUint64Array([...argv.map((_, i) => pointer(1 + i)), 0n])
  const envPointers = new BigUint64Array([...env.map((_, i) => pointer(1 + argv.length + i)), 0n])
  libc().calls.execve(strings[0]!, argvPointers, envPointers)
  return lastErrno()
}

/** Drops root permanently: switches all threads of this process to the user and groups. */
export function becomeUser({ uid, gid, groups }: { uid: number; gid: number; groups: readonly number[] }): void {
  const { calls } = libc()
  const list = new Uint32Array(groups.length > 0 ? groups : [gid])
  if (maySetGroups()) check(calls.setgroups(list.length, list), "setgroups")
  check(calls.setgid(gid), `setgid ${gid}`)
  check(calls.setuid(uid), `setuid ${uid}`)
}
