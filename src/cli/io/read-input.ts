/** Reads a file or standard input for a command, with a size limit. */
import { basename, dirname, join, parse } from "node:path"
import { OvlError } from "../../base/errors.ts"
import type { Io } from "./io.ts"
import { nearest } from "../usage-error.ts"

/**
 * Reads the file `source`, or standard input for `-`. `what` names the content in error messages. Errors:
 * file_not_found, file_unreadable, input_too_large.
 */
export function readInput(io: Io, source: string, maxBytes: number, what: string): Uint8Array {
  // Read one byte more than allowed, to detect a larger input.
  const bytes = source === "-" ? io.readStdin(maxBytes + 1) : readFile(io, source, maxBytes + 1, what)
  if (bytes.length <= maxBytes) return bytes
  throw new OvlError("input_too_large", `cannot use ${sourceName(source)} as ${what}: more than ${maxBytes} bytes`)
}

export function sourceName(source: string): string {
  return source === "-" ? "standard input" : source
}

function readFile(io: Io, path: string, maxBytes: number, what: string): Uint8Array {
  try {
    return io.readFile(path, maxBytes)
  } catch (thrown) {
    throw fileError(path, what, thrown, similarFile(io, path))
  }
}

/** An existing file to suggest: one with another extension or a similar name. */
function similarFile(io: Io, path: string): string | undefined {
  const directory = dirname(path)
  const stem = parse(path).name
  const near = io.listDirectory(directory).filter((file) => nearest(stem, [parse(file).name]) !== undefined)
  const suggestion = nearest(basename(path), near)
  return suggestion && join(directory, suggestion)
}

/** Translates an error of the file system. `suggestion` is an existing file to suggest. */
export function fileError(path: string, what: string, thrown: unknown, suggestion?: string): OvlError {
  const { code = "", message } = thrown as NodeJS.ErrnoException
  if (code === "ENOENT" || code === "ENOTDIR") {
    return new OvlError("file_not_found", `cannot read ${what} ${path}: there is no such file`, {
      hint: suggestion ? `did you mean ${suggestion}?` : "check the path",
      cause: thrown,
    })
  }
  return new OvlError("file_unreadable", `cannot read ${what} ${path}: ${WHY[code] ?? (code || message)}`, {
    kind: code === "EACCES" || code === "EPERM" ? "forbidden" : "failed",
    hint: "check the path and who may read it",
    cause: thrown,
  })
}

const WHY: Record<string, string> = { EISDIR: "it is a directory", EACCES: "permission denied", EPERM: "not permitted" }
