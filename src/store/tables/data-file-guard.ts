/**
 * Detects that LMDB's data file was removed, moved, replaced or overwritten while it is open. LMDB would keep writing to
 * its descriptor, and the next start would not find these commits. The path costs one stat(2), the content one pread(2).
 */
import { closeSync, fstatSync, openSync, readSync, statSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { FileCheck } from "./backend.ts"
import { META_BYTES, PAGE_HEADER_BYTES } from "./lmdb-file-check.ts"

const HEAD_BYTES = PAGE_HEADER_BYTES + META_BYTES

export class DataFileGuard {
  readonly #path: string
  readonly #log: Log
  readonly #fd: number
  readonly #opened: { dev: bigint; ino: bigint }
  /** Both meta pages, as the last transaction left them and as the last check found them. */
  readonly #expected: Buffer
  readonly #found: Buffer
  #isInTransaction = false
  #isReported = false

  constructor(path: string, pageBytes: number, log: Log) {
    this.#path = path
    this.#log = log
    this.#fd = openSync(path, "r")
    this.#opened = fstatSync(this.#fd, { bigint: true })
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
   * Call before a write transaction, and `afterTransaction` after it, also if it failed. Throws `store_replaced` for an
   * overwritten file, which the transaction would damage. The path is for the caller to check, after the commit.
   */
  beforeTransaction(): void {
    const error = this.#contentError()
    if (error) throw error
    this.#isInTransaction = true
  }

  afterTransaction(): void {
    this.#readInto(this.#expected)
    this.#isInTransaction = false
  }

  close(): void {
    closeSync(this.#fd)
  }

  #contentError(): OvlError | null {
    if (this.#isInTransaction || this.#expected.equals(this.#readInto(this.#found))) return null
    return this.#replaced("was overwritten", "stop the daemon, and start it when the file is complete")
  }

  #pathError(): OvlError | null {
    const rescue = "run `ovl backup save FILE` before you stop the daemon, or move the original back"
    try {
      const { dev, ino } = statSync(this.#path, { bigint: true })
      return dev === this.#opened.dev && ino === this.#opened.ino ? null : this.#replaced("was replaced", rescue)
    } catch (thrown) {
      return this.#replaced(`was removed or moved (${(thrown as NodeJS.ErrnoException).code})`, rescue)
    }
  }

  #replaced(what: string, remedy: string): OvlError {
    return new OvlError("store_replaced", `cannot write to the store: ${this.#path} ${what} while the daemon runs`, {
      kind: "unavailable",
      hint: `on the only server, ${remedy}; on one of several, see \`ovl explain store_replaced\``,
    })
  }

  #readInto(buffer: Buffer): Buffer {
    return buffer.fill(0, readSync(this.#fd, buffer, 0, buffer.length, 0))
  }
}
