/**
 * Detects that LMDB's data file was removed, moved, replaced or overwritten while it is open. LMDB would keep writing
 * to its descriptor, and the next start would not find these commits. Checking the path costs one statx(2), the content
 * one pread(2).
 * For the write-ahead file only the path is checked, because the next commit writes its entries from memory.
 */
import { closeSync, openSync, readSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { LinuxError } from "../../linux/errno.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { fileIdentityReader } from "../../linux/libc.ts"
import type { FileCheck } from "./backend.ts"
import { META_BYTES, PAGE_HEADER_BYTES } from "./lmdb-file-check.ts"
import type { StoreDirectory } from "./store-directory.ts"

const HEAD_BYTES = PAGE_HEADER_BYTES + META_BYTES

export class DataFileGuard {
  readonly #path: string
  readonly #log: Log
  #fd: number
  readonly #opened: { path: string; identity: string; readIdentity: () => string }[]
  /** Both meta pages as the last transaction left them. `#found` has them as the last check read them. */
  readonly #expected: Buffer
  readonly #found: Buffer
  #isInTransaction = false
  #isReported = false

  constructor({ dataFile, writeAheadFile }: StoreDirectory, pageBytes: number, log: Log) {
    this.#path = dataFile
    this.#log = log
    this.#fd = openSync(dataFile, "r")
    this.#opened = [dataFile, writeAheadFile].map((path) => {
      const readIdentity = fileIdentityReader(path)
      return { path, identity: readIdentity(), readIdentity }
    })
    this.#expected = this.#readInto(Buffer.alloc(pageBytes + HEAD_BYTES))
    this.#found = Buffer.alloc(this.#expected.length)
  }

  /**
   * Returns `store_replaced` while the files at the store's paths are not the files that hold its commits; otherwise
   * null.
   */
  error(check: FileCheck = "all"): OvlError | null {
    const error = (check === "all" ? this.#contentError() : null) ?? this.#pathError()
    if (error && !this.#isReported) this.#log.error("writes refused", { why: error.message, hint: error.hint })
    if (!error && this.#isReported) this.#log.info("data file is back in its place", { path: this.#path })
    this.#isReported = error !== null
    return error
  }

  /**
   * Throws `store_replaced` if the data file was overwritten, since a transaction would damage it. Call it before each
   * write. The caller checks the paths after the write.
   */
  checkContent(): void {
    const error = this.#contentError()
    if (error) throw error
  }

  /**
   * Throws `store_replaced` if LMDB's data file was overwritten, and otherwise notes that a write transaction is about
   * to change the file. Call `afterTransaction` after the transaction, also if it failed.
   */
  beforeTransaction(): void {
    this.checkContent()
    this.#isInTransaction = true
  }

  afterTransaction(): void {
    this.#readInto(this.#expected)
    this.#isInTransaction = false
  }

  /**
   * Opens the new data file and takes it as the reference for detecting a replacement or an overwrite. Call it when the
   * store itself has replaced the file.
   */
  reopen(): void {
    const before = this.#fd
    this.#fd = openSync(this.#path, "r")
    closeSync(before)
    const dataFile = this.#opened.find(({ path }) => path === this.#path)!
    dataFile.identity = dataFile.readIdentity()
    this.#readInto(this.#expected)
  }

  close(): void {
    closeSync(this.#fd)
  }

  #contentError(): OvlError | null {
    if (this.#isInTransaction || this.#expected.equals(this.#readInto(this.#found))) return null
    return this.#replaced(
      `${this.#path} was overwritten`,
      `${daemonAction("stop")}, and start it when the file is complete`,
    )
  }

  #pathError(): OvlError | null {
    const rescue = "run `ovl backup save FILE` before you stop the daemon, or move the original back"
    for (const { path, identity, readIdentity } of this.#opened) {
      try {
        if (readIdentity() !== identity) return this.#replaced(`${path} was replaced`, rescue)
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
