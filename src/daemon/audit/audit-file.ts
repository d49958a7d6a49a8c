/**
 * Audit log in a file of its own: one JSON object per line, readable by root only. A full file is rotated to `FILE.1`,
 * `FILE.2` and so on, and the oldest is deleted. When writing fails, the daemon continues, logs the error, and records
 * the number of missing lines as soon as it can write again. While the disk hangs, lines wait in memory.
 */
import { closeSync, fstatSync, openSync, renameSync, rmSync, statSync } from "node:fs"
import { dirname } from "node:path"
import type { AuditLine, AuditSink } from "../../api/audit.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { DiskThread, type Step } from "../../linux/files/disk-thread.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const AUDIT_FILE_MAX_BYTES = 10_485_760
export const AUDIT_FILES_KEPT = 5

const WAITING_MAX_LINES = 10_000
const PRIVATE = 0o600

export interface AuditFileOptions {
  path: string
  now: () => number
  log: Log
  maxBytes?: number
}

export class AuditFile implements AuditSink {
  readonly #path: string
  readonly #now: () => number
  readonly #log: Log
  readonly #maxBytes: number
  readonly #disk = new DiskThread()
  #file: number
  #waiting: object[] = []
  #isAwaitingDisk = false
  /** Lines lost since the last successful write. */
  #missing = 0
  /** Why the last write failed. */
  #failure = ""

  /** Opens the file for appending. Throws `audit_log_unwritable` (usage) before anything is changed. */
  constructor({ path, now, log, maxBytes = AUDIT_FILE_MAX_BYTES }: AuditFileOptions) {
    this.#path = path
    this.#now = now
    this.#log = log
    this.#maxBytes = maxBytes
    try {
      this.#file = openSync(path, "a", PRIVATE)
      if (!fstatSync(this.#file).isFile()) throw new Error("not a regular file")
    } catch (error) {
      throw new OvlError("audit_log_unwritable", `cannot write the audit log to ${path}: ${messageOf(error)}`, {
        hint: "use a file in an existing directory: --audit-log /var/log/ovl-audit.log",
        cause: error,
      })
    }
  }

  /** From now on, a disk that hangs does not block the caller. */
  start(): void {
    this.#disk.start()
  }

  write(line: AuditLine): void {
    this.#write([{ ...line }])
  }

  omitted(count: number, limitClass: string): void {
    this.#write([{ leftOut: count, of: limitClass }])
  }

  /**
   * Returns a warning for `ovl status` while audit records are being lost. It first tries to write the number of lost
   * lines, so that the warning ends as soon as the file is writable again.
   */
  problems(): Problem[] {
    if (this.#missing > 0) this.#write([])
    if (this.#missing === 0) return []
    const message = `cannot write the audit log to ${this.#path}: ${this.#failure}; records lost: ${this.#missing}`
    const hint = "check the file's directory and the free space there; no restart is needed"
    return [newProblem("audit_log_unwritable", { message, hint })]
  }

  close(): void {
    this.#disk.close()
    if (this.#waiting.length > 0) this.#write([])
    closeSync(this.#file)
  }

  #write(records: Record<string, unknown>[]): void {
    const time = new Date(this.#now()).toISOString()
    if (this.#waiting.length < WAITING_MAX_LINES) this.#waiting.push(...records.map((record) => ({ time, ...record })))
    else this.#lose(records.length, "its disk does not respond")
    const lines = this.#waiting
    const missing = this.#missing
    try {
      const lateFailure = (error: Error) => this.#lose(missing + lines.length, messageOf(error))
      if (this.#disk.isLate || !this.#append(missing > 0 ? [{ time, missing }, ...lines] : lines, lateFailure))
        return this.#writeLater()
      this.#missing = 0
      if (missing > 0) this.#log.warn("audit log is writable again", { path: this.#path, missing })
    } catch (error) {
      this.#lose(lines.length, messageOf(error))
    }
    this.#waiting = []
  }

  #writeLater(): void {
    if (this.#isAwaitingDisk) return
    this.#isAwaitingDisk = true
    void this.#disk.ended().then(() => {
      this.#isAwaitingDisk = false
      if (this.#waiting.length > 0) this.#write([])
    })
  }

  #lose(count: number, why: string): void {
    if (this.#missing === 0) this.#log.error("cannot write the audit log", { path: this.#path, why })
    this.#missing += count
    this.#failure = why
  }

  /** Writes all lines or none. Returns false if the file must be opened again, and its disk does not respond. */
  #append(lines: object[], onLateFailure: (error: Error) => void): boolean {
    const path = this.#path
    const bytes = Buffer.from(lines.map((line) => `${JSON.stringify(line)}\n`).join(""))
    // logrotate may have renamed, deleted or truncated the file.
    const { ino, size = 0 } = statSync(path, { throwIfNoEntry: false }) ?? {}
    const isReplaced = ino !== fstatSync(this.#file).ino
    const isFull = size > 0 && size + bytes.length > this.#maxBytes
    if ((isReplaced || isFull) && !this.#disk.responds(dirname(path))) return false
    if (isReplaced) this.#reopen()
    if (isFull) this.#rotate()
    // A disk that fills up accepts part of the bytes. The partial record is then removed.
    const undo: Step = ["ftruncateSync", this.#file, isFull ? 0 : size]
    this.#disk.write({ path, steps: [["writeFileSync", this.#file, bytes]], undo }, onLateFailure)
    return true
  }

  #rotate(): void {
    rmSync(`${this.#path}.${AUDIT_FILES_KEPT - 1}`, { force: true })
    for (let age = AUDIT_FILES_KEPT - 2; age >= 0; age--)
      renameIfExists(nameOf(this.#path, age), nameOf(this.#path, age + 1))
    this.#reopen()
  }

  #reopen(): void {
    const file = openSync(this.#path, "a", PRIVATE)
    closeSync(this.#file)
    this.#file = file
  }
}

function nameOf(path: string, age: number): string {
  return age === 0 ? path : `${path}.${age}`
}

function renameIfExists(from: string, to: string): void {
  nullOnErrno(["ENOENT"], () => renameSync(from, to))
}
