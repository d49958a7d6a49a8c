/** Writes small files so that a reader, or a start after a crash, finds the old content or the new one. */
import {
  closeSync,
  constants,
  fsyncSync,
  ftruncateSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeSync,
} from "node:fs"
import { dirname } from "node:path"
import { tryOr } from "../../base/errors.ts"

/**
 * Writes a temporary file, syncs and renames it, and syncs the directory, without which the rename is not durable.
 * Without `durable` it syncs neither, for files that end with a reboot anyway. Throws the system's error.
 */
export function writeFileAtomic(
  path: string,
  content: string | Uint8Array,
  mode: number,
  { durable = true } = {},
): void {
  const temporaryPath = `${path}.${process.pid}.new`
  try {
    const file = openSync(temporaryPath, "w", mode)
    try {
      writeWhole(file, content)
      if (durable) fsyncSync(file)
    } finally {
      closeSync(file)
    }
    renameSync(temporaryPath, path)
  } catch (error) {
    tryOr(undefined, () => rmSync(temporaryPath))
    throw error
  }
  if (durable) syncDirectoryOf(path)
}

/** Makes the creation, renaming or removal of the file at `path` survive a power cut. */
export function syncDirectoryOf(path: string): void {
  const dir = openSync(dirname(path), "r")
  try {
    fsyncSync(dir)
  } finally {
    closeSync(dir)
  }
}

/** Creates a symbolic link, or replaces what is at `path` by one. Throws the system's error. */
export function writeLinkAtomic(path: string, target: string): void {
  const temporaryPath = `${path}.${process.pid}.new`
  try {
    symlinkSync(target, temporaryPath)
    renameSync(temporaryPath, path)
  } finally {
    rmSync(temporaryPath, { force: true })
  }
}

/** Writes all of the content. It loops, because one write(2) may accept only part of the data. */
function writeWhole(file: number, content: string | Uint8Array): void {
  const bytes = Buffer.from(content)
  for (let at = 0; at < bytes.length; ) at += writeSync(file, bytes, at)
}

/**
 * Rewrites a file and keeps its inode, because it may be bind-mounted (a workload's /etc/hosts). The new text is
 * written before the rest is cut off, so that a reader never finds the file empty.
 */
export function rewriteInPlace(path: string, text: string, mode: number): void {
  if (readTextIfExists(path) === text) return
  const out = openSync(path, constants.O_RDWR | constants.O_CREAT, mode)
  try {
    const bytes = Buffer.from(text)
    writeSync(out, bytes, 0, bytes.length, 0)
    ftruncateSync(out, bytes.length)
  } finally {
    closeSync(out)
  }
}

/** Returns the file's text, or null if the file is missing or unreadable. */
export function readTextIfExists(path: string): string | null {
  return tryOr(null, () => readFileSync(path, "utf8"))
}
