/**
 * The names and meanings of the kernel's error numbers, and the error for failed system calls. They are separate from
 * the calls, since netlink messages contain error numbers too.
 */
import { constants } from "node:os"
import type { ErrorKind } from "../base/error-kind.ts"
import { type OvlErrorOptions, SubjectError } from "../base/errors.ts"

const NAMES = new Map<number, string>()
for (const [name, number] of Object.entries(constants.errno)) NAMES.getOrInsert(number, name)
/** These two numbers have two names each, so the usual name is set explicitly. */
NAMES.set(11, "EAGAIN")
NAMES.set(95, "EOPNOTSUPP")
/** Some drivers return ENOTSUPP, though the C library does not define it (include/linux/errno.h). */
NAMES.set(524, "ENOTSUPP")

/** Returns the name of an error number, such as `EEXIST` for 17, or `errno 999` for an unknown number. */
export function errnoName(errno: number): string {
  return NAMES.get(errno) ?? `errno ${errno}`
}

/**
 * The name and text of each error, keyed by the negated number. It is cached, because each call of `getSystemErrorMap`
 * builds a new map.
 */
let texts: Map<number, [name: string, text: string]> | undefined

/** Returns the text of an error number, such as `file already exists` for 17, or an empty string if it has no text. */
export function errnoText(errno: number): string {
  // `node:util` is loaded only at the first error, because it adds 4 ms to the start of a command.
  texts ??= process.getBuiltinModule("node:util").getSystemErrorMap()
  return texts.get(-errno)?.[1] ?? ""
}

const KINDS: Record<string, ErrorKind> = {
  EPERM: "forbidden",
  EACCES: "forbidden",
  ENOENT: "not_found",
  ESRCH: "not_found",
  ENODEV: "not_found",
  ENXIO: "not_found",
  EADDRNOTAVAIL: "not_found",
  EEXIST: "conflict",
  EBUSY: "conflict",
  EADDRINUSE: "conflict",
  EINVAL: "invalid",
  ERANGE: "invalid",
}

/** Maps an error name to the error kind that callers see. */
export function errnoKind(name: string): ErrorKind {
  return KINDS[name] ?? "failed"
}

/** A system call that the kernel refused: `setns /run/netns/x: EPERM, operation not permitted`. */
export class LinuxError extends SubjectError {
  readonly errno: number
  /** The name of the error number, such as `EPERM`, for comparisons. */
  readonly errnoName: string

  /** `operation` is the failed call with its object. */
  constructor(operation: string, errno: number, detail?: string, options: OvlErrorOptions = {}) {
    const name = errnoName(errno)
    const why = detail ?? errnoText(errno)
    super(`linux_${name.toLowerCase()}`, operation, `${name}${why === "" ? "" : `, ${why}`}`, {
      kind: errnoKind(name),
      ...options,
    })
    this.name = "LinuxError"
    this.errno = errno
    this.errnoName = name
  }
}

/** True if `thrown` is a LinuxError, or an error of Node, with one of these names. */
export function isErrno(thrown: unknown, ...names: string[]): boolean {
  if (thrown instanceof LinuxError) return names.includes(thrown.errnoName)
  return thrown instanceof Error && "code" in thrown && names.includes(String(thrown.code))
}

/** The errors of a process or host that lacks descriptors, memory or a free local port. */
const SHORTAGES = ["EMFILE", "ENFILE", "ENOMEM", "ENOBUFS", "EADDRINUSE"]

/**
 * True if the error, its cause, or the error of this name is the caller's own failure. It says nothing about what the
 * caller has tried to reach or to read, so nothing may be concluded from it.
 */
export function isShortage(error: unknown): boolean {
  if (typeof error === "string") return SHORTAGES.includes(error)
  return isErrno(error, ...SHORTAGES) || (error instanceof Error && isShortage(error.cause))
}

/** The result of `run`, or `fallback` if it throws. A shortage is thrown on, because the fallback would be a guess. */
export function tryUnlessShort<T, Fallback>(fallback: Fallback, run: () => T): T | Fallback {
  try {
    return run()
  } catch (error) {
    if (isShortage(error)) throw error
    return fallback
  }
}

/** The result of `run`; null if it throws an error with one of these names. */
export function nullOnErrno<T>(names: readonly string[], run: () => T): T | null {
  try {
    return run()
  } catch (error) {
    if (isErrno(error, ...names)) return null
    throw error
  }
}

/** The result of `run`, or null if a system call fails in it. Any other error is thrown. */
export function unlessRefused<T>(run: () => T): T | null {
  try {
    return run()
  } catch (error) {
    if (error instanceof LinuxError) return null
    throw error
  }
}
