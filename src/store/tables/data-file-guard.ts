/**
 * Detects that LMDB's data file was removed, moved, replaced or overwritten while it is open. LMDB would keep writing to
 * its descriptor, and the next start would not find these commits. The path costs one statx(2), the content one pread(2).
 * Of the write-ahead file only the path is checked: the next commit writes its entries from memory.
 */
import { closeSync, openSync, readSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { LinuxError } from "../../linux/errno.ts"
import { fileIdentity } from "../../linux/libc.ts"
import type { FileCheck } from "./backend.ts"
import { META_BYTES, PAGE_HEADER_BYTES } from "./lmdb-file-check.ts"
import type { StoreDirectory } from "./store-directory.ts"

const HEAD_BYTES = PAGE_HEADER_BYTES + META_BYTES

export class DataFileGuard {
  readonly #path: string
  readonly #log: Log
  #fd: number
  readonly #opened: { path: string; identity: string }[]
  /** Both meta pages, as the last transaction left them and as the last check found them. */
  readonly #expected: Buffer
  readonly #found: Buffer
  #isInTransaction = false
  #isReported = false

  constructor({ dataFile, writeAheadFile }: StoreDirectory, pageBytes: number, log: Log) {
    this.#path = dataFile
    this.#log = log
    this.#fd = openSync(dataFile, "r")
    this.#opened = [dataFile, writeAheadFile].map((path) => ({ path, identity: fileIdentity(path) }))
    this.#expected = this.#readInto(Buffer.alloc(pageBytes + HEAD_BYTES))
    this.#found = Buffer.alloc(this.#expected.length)
  }

  /** `store_replaced` while the path does not lead to what was committed; null otherwise. */
  error(check: FileCheck = "all"): OvlError | null {
    const error = (check === "all" ? this.#contentError() : null) ?? this.#pathError()
    if (error && !this.#isReported) this.#log.error("writes refused", { why: error.message, hint: error.hint })
    if (!error && this.#isReported) this.#log.info("data file is back in its place", { path: this.#path })
    this.#isReported = error !== null
    return error
  }

  /**
   * Call before each write. Throws `store_replaced` for an overwritten data file, which a transaction would damage. The
   * paths are for the caller to check, after the write.
   */
  checkContent(): void {
    const error = this.#contentError()
    if (error) throw error
  }

  /** Call before a write transaction, and `afterTransaction` after it, also if it failed. Throws like `checkContent`. */
  beforeTransaction(): void {
    this.checkContent()
    this.#isInTransaction = true
  }

  afterTransaction(): void {
    this.#readInto(this.#expected)
    this.#isInTransaction = false
  }

  /** Call when the store itself has replaced its data file. */
  reopen(): void {
    const before = this.#fd
    this.#fd = openSync(this.#path, "r")
    closeSync(before)
    this.#opened.find(({ path }) => path === this.#path)!.identity = fileIdentity(this.#path)
    this.#readInto(this.#expected)
  }

  close(): void {
    closeSync(this.#fd)
  }

  #contentError(): OvlError | null {
    if (this.#isInTransaction || this.#expected.equals(this.#readInto(this.#found))) return null
    return this.#replaced(`${this.#path} was overwritten`, "stop the daemon, and start it when the file is complete")
  }

  #pathError(): OvlError | null {
    const rescue = "run `ovl backup save FILE` before you stop the daemon, or move the original back"
    for (const { path, identity } of this.#opened) {
      try {
        if (fileIdentity(path) !== identity) return this.#replaced(`${path} was replaced`, rescue)
      } catch (thrown) {
        return this.#replaced(`${path} was removed or moved (${(thrown as LinuxError).errnoName})`, rescue)
      }
    }
    return null
  }

  #replaced(what: string, remedy: string): OvlError {
    return new OvlError("store_replaced", `cannot write to the store: ${what} while the daemon runs`, {
      hint: `on the only server, ${remedy}; on one of several, see \`ovl explain store_replaced\``,
    })
  }

  #readInto(buffer: Buffer): Buffer {
    return buffer.fill(0, readSync(this.#fd, buffer, 0, buffer.length, 0))
  }
}
