/** The log that a supervisor writes. Others may trim, truncate, rename or delete the file. */
import { closeSync, fstatSync, openSync, statSync, writeSync } from "node:fs"
import { dirname } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { closeAfter, tryLock, unlock } from "../../linux/libc.ts"
import { keepTail, pausesUntilLocked, trimLogs } from "./log-budget.ts"

/** The budget of all logs is checked after this much output, by which each log can exceed it. */
const CHECK_AFTER_BYTES = 32_768

export class BoundedLog {
  /** If this is false, the log is not created again after its file was renamed or deleted. */
  reopens = true
  #fd: number
  /** The first output causes a check too, because the logs of many short commands add up. */
  #uncheckedBytes = CHECK_AFTER_BYTES
  #room = 0

  /** At `maxBytes`, the older half of the log is dropped. */
  constructor(
    private readonly path: string,
    private readonly maxBytes: number,
  ) {
    this.#fd = openSync(path, "a", 0o600)
  }

  /** Drops output that the file system has no space for, so that the command continues. */
  append(chunk: Uint8Array): void {
    const kept = chunk.subarray(-this.maxBytes / 2)
    const rest = kept.subarray(tryOr(0, () => this.#write(kept)))
    this.#uncheckedBytes += kept.length
    if (rest.length === 0 && this.#uncheckedBytes < CHECK_AFTER_BYTES) return
    this.#uncheckedBytes = 0
    this.#room = trimLogs(dirname(this.path), this.#room)
    if (rest.length > 0) tryOr(0, () => this.#write(rest))
  }

  close(): void {
    closeSync(this.#fd)
  }

  /** Returns the number of bytes written. */
  #write(bytes: Uint8Array): number {
    if (this.reopens && statSync(this.path, { throwIfNoEntry: false })?.ino !== fstatSync(this.#fd).ino) this.#reopen()
    const isFull = fstatSync(this.#fd).size + bytes.length > this.maxBytes
    const lock = isFull ? "exclusive" : "shared"
    for (const ms of pausesUntilLocked(() => tryLock(this.#fd, lock))) Bun.sleepSync(ms)
    try {
      if (isFull) closeAfter(openSync(`/proc/self/fd/${this.#fd}`, "r+"), (fd) => keepTail(fd, this.maxBytes / 2))
      return writeSync(this.#fd, bytes)
    } finally {
      unlock(this.#fd)
    }
  }

  #reopen(): void {
    const fd = openSync(this.path, "a", 0o600)
    closeSync(this.#fd)
    this.#fd = fd
  }
}
