/**
 * Detects that LMDB's data file was removed, moved, replaced or overwritten while it is open. LMDB would keep writing to
 * its descriptor, and the next start would not find these commits. A check costs one stat(2) and two pread(2).
 */
import { closeSync, fstatSync, openSync, readSync, statSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { META_BYTES, PAGE_HEADER_BYTES } from "./lmdb-file-check.ts"

const HEAD_BYTES = PAGE_HEADER_BYTES + META_BYTES

export class DataFileGuard {
  readonly #path: string
  readonly #pageBytes: number
  readonly #log: Log
  readonly #fd: number
  readonly #opened: { dev: bigint; ino: bigint }
  /** Both meta pages as the last transaction left them; null during a transaction. */
  #expected: Buffer | null
  #isReported = false

  constructor(path: string, pageBytes: number, log: Log) {
    this.#path = path
    this.#pageBytes = pageBytes
    this.#log = log
    this.#fd = openSync(path, "r")
    this.#opened = fstatSync(this.#fd, { bigint: true })
    this.#expected = this.#readMetaPages()
  }

  /** `store_replaced` while the path does not lead to what was committed; null otherwise. */
  error(): OvlError | null {
    const error = this.#find()
    if (error && !this.#isReported) this.#log.error("writes refused", { why: error.message, hint: error.hint })
    if (!error && this.#isReported) this.#log.info("data file is back in its place", { path: this.#path })
    this.#isReported = error !== null
    return error
  }

  /** Call before a write transaction, and `afterTransaction` after it, also if it failed. Throws `store_replaced`. */
  beforeTransaction(): void {
    const error = this.error()
    if (error) throw error
    this.#expected = null
  }

  afterTransaction(): void {
    this.#expected = this.#readMetaPages()
  }

  close(): void {
    closeSync(this.#fd)
  }

  #find(): OvlError | null {
    if (this.#expected?.equals(this.#readMetaPages()) === false)
      return this.#replaced("was overwritten", "stop the daemon, and start it when the file is complete")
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

  #readMetaPages(): Buffer {
    const heads = Buffer.allocUnsafe(2 * HEAD_BYTES).fill(0)
    readSync(this.#fd, heads, 0, HEAD_BYTES, 0)
    readSync(this.#fd, heads, HEAD_BYTES, HEAD_BYTES, this.#pageBytes)
    return heads
  }
}
