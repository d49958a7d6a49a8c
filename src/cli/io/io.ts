/** The process's streams, environment and privileges, as an interface that tests replace. */
import { closeSync, fchmodSync, fstatSync, openSync, readdirSync, readSync, writeSync } from "node:fs"
import { basename, delimiter, join, relative } from "node:path"
import { bytesFromText } from "../../base/byte-text.ts"
import { isDiskFull, OvlError, tryOr } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { losslessEnvironment } from "./arguments.ts"

export interface Io {
  env: Record<string, string | undefined>
  /** Writes to standard output. Errors: BrokenPipe if the reader has closed the pipe, output_unwritable. */
  stdout(chunk: string | Uint8Array): void
  stderr(text: string): void
  /** Sets the mode of the stream's file to 0600, if it is a regular file. Throws the errors of fchmod(2). */
  makePrivate(stream: "stdout" | "stderr"): void
  stdoutIsTerminal: boolean
  stderrIsTerminal: boolean
  stdinIsTerminal: boolean
  /** Width of the terminal on stdout, in characters. */
  stdoutColumns: number
  /** Reads standard input to its end, or `maxBytes` of it. */
  readStdin(maxBytes: number): Uint8Array
  readFile(path: string, maxBytes: number): Uint8Array
  /** Names of the entries of a directory; empty if it cannot be read. */
  listDirectory(path: string): string[]
  /** Runs a program with these bytes on standard input and resolves to its exit status; 127 if it is not installed. */
  runProgram(words: readonly string[], stdin: Uint8Array, env: Record<string, string>): Promise<number>
  /** How the caller can start this program: `ovl` if it is in PATH, else its path. */
  programName(): string
  cwd(): string
  isRoot: boolean
}

/** The reader of standard output has closed the pipe, like `head` does. The program then ends without an error. */
export class BrokenPipe extends Error {}

export const systemIo: Io = {
  env: losslessEnvironment(process.env),
  stdout: (chunk) => {
    try {
      writeAll(1, chunk)
    } catch (error) {
      throw error instanceof BrokenPipe ? error : outputUnwritable(error)
    }
  },
  stderr: (text) => {
    // A failed write to stderr is ignored, because there is nowhere to report it.
    tryOr(null, () => writeAll(2, text))
  },
  makePrivate: (stream) => {
    const fd = stream === "stdout" ? 1 : 2
    const file = fstatSync(fd)
    if (file.isFile() && (file.mode & 0o777) !== PRIVATE_MODE) fchmodSync(fd, PRIVATE_MODE)
  },
  get stdoutIsTerminal() {
    return isTerminal(1)
  },
  get stderrIsTerminal() {
    return isTerminal(2)
  },
  get stdinIsTerminal() {
    return isTerminal(0)
  },
  get stdoutColumns() {
    return process.stdout.columns || COLUMNS_UNKNOWN
  },
  readStdin: (maxBytes) => readAll(0, maxBytes),
  readFile: (path, maxBytes) => {
    const file = openSync(path.isWellFormed() ? path : Buffer.from(bytesFromText(path)), "r")
    try {
      return readAll(file, maxBytes)
    } finally {
      closeSync(file)
    }
  },
  listDirectory: (path) => tryOr([], () => readdirSync(path)),
  runProgram,
  programName: () => programName(process.env.PATH ?? ""),
  cwd: () => process.cwd(),
  isRoot: process.geteuid?.() === 0,
}

const PRIVATE_MODE = 0o600

/** The width that is assumed for a terminal of unknown width. */
const COLUMNS_UNKNOWN = 80

/** Major numbers of devices (Documentation/admin-guide/devices.txt): /dev/null and similar, and pseudo-terminals. */
const MEMORY_DEVICES = 1
const PSEUDO_TERMINALS = [136, 137, 138, 139, 140, 141, 142, 143]

/**
 * Whether the descriptor is a terminal. Loading Bun's `tty` module takes 3 ms, so the usual devices are recognised
 * without it.
 */
function isTerminal(fd: number): boolean {
  try {
    const { mode, rdev } = fstatSync(fd)
    const characterDevice = (mode & 0o170000) === 0o020000
    const major = (rdev >> 8) & 0xfff
    if (!characterDevice || major === MEMORY_DEVICES) return false
    if (PSEUDO_TERMINALS.includes(major)) return true
  } catch {
    return false // The descriptor is closed.
  }
  return process.getBuiltinModule("node:tty").isatty(fd)
}

/** Interval between attempts to read or write a non-blocking pipe. */
const PIPE_PAUSE_MS = 5

/** Writes the whole chunk synchronously, so that no output is lost when the program exits right after. */
function writeAll(fd: number, chunk: string | Uint8Array): void {
  const bytes = typeof chunk === "string" ? new TextEncoder().encode(chunk) : chunk
  let at = 0
  while (at < bytes.length) {
    try {
      at += writeSync(fd, bytes, at)
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code
      if (code === "EPIPE") throw new BrokenPipe()
      if (code !== "EAGAIN") throw error
      Bun.sleepSync(PIPE_PAUSE_MS)
    }
  }
}

function outputUnwritable(thrown: unknown): OvlError {
  const { code = "", message } = thrown as NodeJS.ErrnoException
  const why = isDiskFull(thrown) ? "no space left on device" : code || message
  return new OvlError("output_unwritable", `cannot write to standard output: ${why}`, {
    hint: "only the output is incomplete: the command itself may have succeeded",
    cause: thrown,
  })
}

const READ_PIECE_BYTES = 65_536

function readAll(fd: number, maxBytes: number): Uint8Array {
  const pieces: Buffer[] = []
  let length = 0
  while (length < maxBytes) {
    const piece = Buffer.allocUnsafe(Math.min(READ_PIECE_BYTES, maxBytes - length))
    const count = readSome(fd, piece)
    if (count === 0) break
    pieces.push(piece.subarray(0, count))
    length += count
  }
  return Buffer.concat(pieces, length)
}

/** Reads once, and retries on EAGAIN: standard input can be a pipe that another process made non-blocking. */
function readSome(fd: number, into: Buffer): number {
  for (;;) {
    try {
      return readSync(fd, into, 0, into.length, null)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EAGAIN") throw error
      Bun.sleepSync(PIPE_PAUSE_MS)
    }
  }
}

/** The exit status of shells for a missing program. */
const PROGRAM_MISSING = 127

async function runProgram(words: readonly string[], stdin: Uint8Array, env: Record<string, string>): Promise<number> {
  try {
    const child = Bun.spawn(withByteVariables(words, env), {
      stdin,
      stdout: "inherit",
      stderr: "inherit",
      env: { ...process.env, ...env },
    })
    return await child.exited
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return PROGRAM_MISSING
    throw error
  }
}

/**
 * Wraps the command in a shell that sets the variables with bytes that are not UTF-8, because Bun would pass such a
 * byte as U+FFFD.
 */
function withByteVariables(words: readonly string[], env: Record<string, string>): string[] {
  const pairs = Object.entries(env).filter(([, value]) => !value.isWellFormed())
  if (pairs.length === 0) return [...words]
  const assignments = pairs.map(([name, value]) => `${name}=${shellWord(value)}`)
  return ["/bin/sh", "-c", `export ${assignments.join(" ")}; exec "$@"`, "sh", ...words]
}

const NAME = "ovl"

/**
 * Returns how the user can start this program: `ovl` if it is in PATH, else its path. A run from source has no
 * executable and returns `ovl`.
 */
function programName(path: string): string {
  const self = process.execPath
  if (basename(self) !== NAME) return NAME
  const found = path.split(delimiter).map((dir) => join(dir, NAME))
  if (found.includes(self)) return NAME
  const near = relative(process.cwd(), self)
  return near.startsWith("..") ? self : near.includes("/") ? near : `./${near}`
}
