/** Writes a file atomically: to a temporary file in the same directory, which then replaces the old one. */
import { randomBytes } from "node:crypto"
import { type FileHandle, open, realpath, rename, rm, stat } from "node:fs/promises"
import { dirname } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { shellWord } from "../../base/shell-word.ts"
import { usageError } from "../usage-error.ts"

const PRIVATE = 0o600

/**
 * Writes the file at `path` atomically. `write` receives a function that appends to the file, and a signal that aborts
 * on SIGINT. If it rejects, the old file stays. Errors: file_special (usage), folder_not_found (not_found),
 * file_unwritable, interrupted, those of `write`.
 */
export async function writeAtomically<T>(
  path: string,
  write: (put: Put, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const target = await resolveTarget(path)
  const draft = `${target}.${randomBytes(6).toString("hex")}.part`
  const interrupted = new AbortController()
  const stop = () => interrupted.abort()
  for (const signal of SIGNALS) process.once(signal, stop)
  try {
    const result = await writeDraft(draft, path, (put) => write(put, interrupted.signal))
    await rename(draft, target)
      .then(() => syncDirectory(dirname(target)))
      .catch((thrown) => {
        throw unwritable(path, thrown)
      })
    return result
  } catch (thrown) {
    // On a read-only disk the removal fails too, and its error must not replace the first error.
    await rm(draft, { force: true }).catch(() => {})
    if (interrupted.signal.aborted) throw new OvlError("interrupted", `cannot write ${path}: interrupted`)
    throw thrown
  } finally {
    for (const signal of SIGNALS) process.off(signal, stop)
  }
}

/**
 * The errors that a directory sync ignores: the directory is not readable, as in a drop box, or its file system cannot
 * sync directories.
 */
const CANNOT_SYNC = new Set(["EACCES", "EINVAL", "ENOTSUP"])

/** Syncs a directory, so that a rename in it survives a power cut. */
async function syncDirectory(path: string): Promise<void> {
  try {
    await using directory = await open(path, "r")
    await directory.sync()
  } catch (thrown) {
    if (!CANNOT_SYNC.has((thrown as NodeJS.ErrnoException).code ?? "")) throw thrown
  }
}

export type Put = (bytes: Uint8Array) => Promise<void>

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const

/** The path of the file, following symbolic links. */
async function resolveTarget(path: string): Promise<string> {
  const existing = await stat(path).catch(() => null)
  if (existing && !existing.isFile())
    throw usageError("file_special", `cannot write ${path}: not a regular file`, "name a file; - is standard output")
  if (existing) return realpath(path)
  const folder = dirname(path)
  if ((await stat(folder).catch(() => null))?.isDirectory()) return path
  throw new OvlError("folder_not_found", `cannot write ${path}: there is no directory ${folder}`, {
    hint: `create it with mkdir -p ${shellWord(folder)}`,
  })
}

async function writeDraft<T>(draft: string, path: string, write: (put: Put) => Promise<T>): Promise<T> {
  const fail = (thrown: unknown) => Promise.reject(unwritable(path, thrown))
  const file = await open(draft, "wx", PRIVATE).catch(fail)
  try {
    const result = await write((bytes) => writeAll(file, bytes).catch(fail))
    await file.sync().catch(fail)
    return result
  } finally {
    await file.close()
  }
}

async function writeAll(file: FileHandle, bytes: Uint8Array): Promise<void> {
  for (let at = 0; at < bytes.length;) at += (await file.write(bytes, at)).bytesWritten
}

const WHY: Record<string, string> = {
  ENOSPC: "the disk is full",
  EROFS: "the disk is read-only",
  EACCES: "permission denied",
  EPERM: "permission denied",
  ENOENT: "files cannot be created there",
}

function unwritable(path: string, thrown: unknown): OvlError {
  const { code = "", message } = thrown as NodeJS.ErrnoException
  return new OvlError("file_unwritable", `cannot write ${path}: ${WHY[code] ?? (code || message)}`, {
    kind: code === "EACCES" || code === "EPERM" ? "forbidden" : "failed",
    hint: "choose another path",
    cause: thrown,
  })
}
