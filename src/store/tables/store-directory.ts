/**
 * The store's directory: created with mode 0700 and files with 0600, and used by one daemon at a time. The daemon holds
 * a lock (flock) on the file `owner`, which contains its pid. The kernel releases the lock when the daemon ends for any
 * reason.
 */
import {
  chmodSync,
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readFileSync,
  writeFileSync,
  writeSync,
} from "node:fs"
import { join } from "node:path"
import { isDiskFull, OvlError } from "../../base/errors.ts"
import { LinuxError } from "../../linux/errno.ts"
import { close, O_CREAT, O_RDWR, open, tryLock } from "../../linux/libc.ts"

/**
 * The size of LMDB's lock file. LMDB maps it into memory, so it is written out beforehand and cannot fail later on a
 * full disk.
 */
const LOCK_FILE_BYTES = 16_384

export interface StoreDirectory {
  /** The directory that contains data.mdb, lock.mdb, wal, owner, reserve and other-bytes. */
  path: string
  dataFile: string
  writeAheadFile: string
  release(): void
}

/**
 * Creates `<dataDir>/store` if necessary and locks it. Throws `data_in_use` (conflict), `data_read_only`, `store_full`,
 * `data_unusable`.
 */
export function lockStoreDirectory(dataDir: string): StoreDirectory {
  const path = join(dataDir, "store")
  const owner = join(path, "owner")
  let lock: number | undefined
  try {
    mkdirSync(path, { recursive: true, mode: 0o700 })
    chmodSync(path, 0o700)
    lock = open(owner, O_RDWR | O_CREAT, 0o600)
    if (!tryLock(lock)) throw inUse(dataDir, owner)
    writeFileSync(owner, `${process.pid}\n`)
    const dataFile = join(path, "data.mdb")
    const writeAheadFile = join(path, "wal")
    createLmdbFiles(path)
    createFile(writeAheadFile, 0)
    withFile(path, "r", fsyncSync)
    withFile(dataDir, "r", fsyncSync)
    const held = lock
    return { path, dataFile, writeAheadFile, release: () => close(held) }
  } catch (thrown) {
    if (lock !== undefined) close(lock)
    throw explainFileError(dataDir, thrown)
  }
}

export const LMDB_FILES = ["lock.mdb", "data.mdb"] as const

/** Creates LMDB's files with mode 0600. LMDB itself would give them another mode. */
export function createLmdbFiles(directory: string): void {
  for (const name of LMDB_FILES) createFile(join(directory, name), name === "lock.mdb" ? LOCK_FILE_BYTES : 0)
}

/** Creates a file of zeros. An existing file keeps its content. */
function createFile(path: string, bytes: number): void {
  if (existsSync(path)) chmodSync(path, 0o600)
  else writeZeros(path, bytes, "wx")
}

/** Writes a file of zeros and syncs it. After an error, a part of it may exist. */
export function writeZeros(path: string, bytes: number, flags = "w"): void {
  withFile(path, flags, (fd) => {
    const zeros = new Uint8Array(bytes)
    for (let written = 0; written < bytes;) written += writeSync(fd, zeros, written, bytes - written)
    fsyncSync(fd)
  })
}

function withFile(path: string, flags: string, use: (fd: number) => void): void {
  const fd = openSync(path, flags, 0o600)
  try {
    use(fd)
  } finally {
    closeSync(fd)
  }
}

function inUse(dataDir: string, owner: string): OvlError {
  const pid = readFileSync(owner, "utf8").trim()
  return new OvlError("data_in_use", `cannot open the store: the daemon with pid ${pid || "unknown"} uses ${dataDir}`, {
    hint: "stop that daemon, or choose another --data-dir for this one",
  })
}

/** Explains an error of the file system; returns an OvlError unchanged. */
export function explainFileError(dataDir: string, thrown: unknown): unknown {
  if (thrown instanceof OvlError && !(thrown instanceof LinuxError)) return thrown
  const code = thrown instanceof LinuxError ? thrown.errnoName : errorCode(thrown)
  const message = thrown instanceof Error ? thrown.message : String(thrown)
  if (code === "EROFS" || code === "EACCES" || code === "EPERM")
    return new OvlError("data_read_only", `cannot open the store: ${dataDir} is not writable: ${message}`, {
      hint: "make it writable for the user that runs the daemon, or choose another --data-dir",
      cause: thrown,
    })
  if (isDiskFull(thrown)) return storeFull(dataDir)
  return new OvlError("data_unusable", `cannot open the store in ${dataDir}: ${message}`, { cause: thrown })
}

function errorCode(thrown: unknown): string {
  return thrown instanceof Error && "code" in thrown ? String(thrown.code) : ""
}

export function storeFull(directory: string): OvlError {
  return new OvlError("store_full", `cannot write to the store: no space left on the disk of ${directory}`, {
    hint: "free some space; reads and deletions still work, and writes continue by themselves",
  })
}
