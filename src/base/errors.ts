/**
 * Expected failures - a name in use, a full disk, a missing tool - are `OvlError`s. Bugs are assertions (`assert.ts`)
 * and end the program.
 */
import type { ErrorCode, KindOf, RowOf } from "./codes/codes.ts"
import onlyKinds from "./codes/only-kinds.json"
import { type ErrorKind, kindOfHttpStatus, statusesOf } from "./error-kind.ts"

/** The HTTP header that carries ovl's error code on Consul's paths, whose error bodies are plain text. */
export const ERROR_CODE_HEADER = "X-Ovl-Error-Code"

/** The JSON form of an error: on stderr with `--json`, and in HTTP answers. */
export interface ErrorBody {
  error: { code: string; message: string; hint: string }
}

/**
 * What the user can do about an error. A `correction` says how to write a value; it names no option, so it also holds
 * for a value in a file.
 */
export type Hint = string | { correction: string }

export interface OvlErrorOptions<Kind extends ErrorKind = ErrorKind> {
  kind?: Kind
  hint?: Hint
  cause?: unknown
  /** Set if the message has several lines. In any other message, a line break is part of a user's text. */
  hasLines?: boolean
}

/**
 * The kind (which decides the HTTP and exit status) of each error code that has only one kind. `make reference`
 * generates this table from the tables in `codes/`, so that no command has to load their descriptions.
 */
const ONLY_KINDS = onlyKinds as Readonly<Record<string, ErrorKind>>

/** The codes among `Code` whose row has exactly one kind. */
type WithOneKind<Code extends ErrorCode> = Code extends unknown
  ? RowOf<Code>["kinds"]["length"] extends 1
    ? Code
    : never
  : never

/**
 * The constructor's options for an error code. A code with one kind takes the kind from its row. Any other code needs
 * `kind`, unless its row allows the default, `failed`.
 */
type OptionsOf<Code extends ErrorCode> = [Code] extends [WithOneKind<Code>]
  ? [options?: OvlErrorOptions<never>]
  : "failed" extends KindOf<Code>
    ? [options?: OvlErrorOptions<KindOf<Code>>]
    : [options: OvlErrorOptions<KindOf<Code>> & { kind: KindOf<Code> }]

export interface ReceivedError extends OvlErrorOptions {
  code: string
  message: string
}

/**
 * An expected failure. `code` is stable, so that scripts can rely on it (`subnet_overlap`). `message` names the object,
 * the problem and the value; `hint` is a command or an action.
 */
export class OvlError<Code extends ErrorCode = ErrorCode> extends Error {
  readonly code: ErrorCode
  readonly kind: ErrorKind
  readonly hint: string
  readonly isHintCorrection: boolean
  readonly hasLines: boolean

  constructor(code: Code, message: string, ...[options = {}]: OptionsOf<Code>) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause })
    this.name = "OvlError"
    this.code = code
    this.kind = options.kind ?? ONLY_KINDS[code] ?? "failed"
    const { hint = "" } = options
    this.hint = typeof hint === "string" ? hint : hint.correction
    this.isHintCorrection = typeof hint !== "string"
    this.hasLines = options.hasLines ?? false
  }

  get httpStatus(): number {
    return statusesOf(this.kind).http
  }

  get exitStatus(): number {
    return statusesOf(this.kind).exit
  }

  toJSON(): ErrorBody {
    return { error: { code: this.code, message: this.message, hint: this.hint } }
  }

  /** Returns this error with another message or hint. The code, the kind, the cause and `hasLines` stay. */
  reworded({ message = this.message, hint = this.hint }): OvlError {
    return new OvlError(this.code, message, { kind: this.kind, hint, cause: this.cause, hasLines: this.hasLines })
  }

  /** Builds an error that another process reported. A newer version may have codes that this version does not know. */
  static received({ code, message, kind = "failed", ...options }: ReceivedError): OvlError {
    return new OvlError(code as ErrorCode, message, { ...options, kind })
  }

  /** The error in an HTTP answer. The status gives the kind. */
  static fromHttp(status: number, body: ErrorBody): OvlError {
    const { code, message, hint } = body.error
    return OvlError.received({ code, message, hint, kind: kindOfHttpStatus(status) })
  }
}

/**
 * An error with the message `SUBJECT: WHY`. It keeps both parts, for a caller that names the subject in its own way.
 */
export class SubjectError<Code extends ErrorCode = ErrorCode> extends OvlError<Code> {
  readonly subject: string
  readonly why: string

  constructor(code: Code, subject: string, why: string, ...options: OptionsOf<Code>) {
    super(code, `${subject}: ${why}`, ...options)
    this.subject = subject
    this.why = why
  }
}

/** The message of whatever was thrown. */
export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : String(thrown)
}

/** Converts anything that was thrown. Unexpected errors get the code `internal` and keep their message. */
export function asOvlError(thrown: unknown, what = "internal error"): OvlError {
  if (thrown instanceof OvlError) return thrown
  if (isDiskFull(thrown))
    return new OvlError("disk_full", "cannot write a file: no space left on the device", {
      hint: "free some space; `df /run /var/lib` shows the file systems of the default directories",
      cause: thrown,
    })
  if (thrown instanceof Error && "code" in thrown && thrown.code === "EROFS")
    return new OvlError("data_read_only", `cannot write a file: ${thrown.message}`, {
      hint: "mount its file system read-write",
      cause: thrown,
    })
  return new OvlError("internal", `${what}: ${messageOf(thrown)}`, { cause: thrown })
}

/** The result of `run`, or `fallback` if it throws anything. */
export function tryOr<T, Fallback>(fallback: Fallback, run: () => T): T | Fallback {
  try {
    return run()
  } catch {
    return fallback
  }
}

/** The result of `run`, or null if it throws an error with this code. */
export function nullOnCode<T>(code: ErrorCode, run: () => T): T | null {
  try {
    return run()
  } catch (error) {
    return nullIfCode(code)(error)
  }
}

/** Turns a `not_found` error into null, and rethrows all other errors. It is meant for `Promise.catch`. */
export function nullIfNotFound(error: unknown): null {
  if (asOvlError(error).kind !== "not_found") throw error
  return null
}

/** Returns a handler for `Promise.catch` that turns an error with this code into null, and rethrows all others. */
export function nullIfCode(code: ErrorCode): (error: unknown) => null {
  return (error) => {
    if (asOvlError(error).code !== code) throw error
    return null
  }
}

/** Returns true for an error of `node:fs` that means a full disk or an exceeded quota. */
export function isDiskFull(thrown: unknown): boolean {
  return thrown instanceof Error && "code" in thrown && (thrown.code === "ENOSPC" || thrown.code === "EDQUOT")
}
