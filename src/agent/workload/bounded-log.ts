/** A log file of bounded size: when it is full, the older half is dropped. Others may truncate, rename or delete it. */
import { closeSync, fstatSync, ftruncateSync, openSync, readSync, statSync, writeSync } from "node:fs"

export class BoundedLog {
  /** False: a file that was renamed or deleted is not replaced. */
  reopens = true
  readonly #path: string
  readonly #maxBytes: number
  #fd: number

  constructor(path: string, maxBytes: number) {
    this.#path = path
    this.#maxBytes = maxBytes
    this.#fd = openSync(path, "a+", 0o600)
  }

  /** Drops output that the file system has no space for, so that the command continues. */
  append(chunk: Uint8Array): void {
    const kept = chunk.length > this.#maxBytes / 2 ? chunk.subarray(chunk.length - this.#maxBytes / 2) : chunk
    try {
      if (this.reopens && statSync(this.#path, { throwIfNoEntry: false })?.ino !== fstatSync(this.#fd).ino)
        this.#reopen()
      const { size } = fstatSync(this.#fd)
      if (size + kept.length > this.#maxBytes) this.#dropOlderHalf(size)
      writeSync(this.#fd, kept)
    } catch {
      // The next chunk is tried again.
    }
  }

  close(): void {
    closeSync(this.#fd)
  }

  #reopen(): void {
    const fd = openSync(this.#path, "a+", 0o600)
    closeSync(this.#fd)
    this.#fd = fd
  }

  /** Keeps the newest half, starting at a line. */
  #dropOlderHalf(size: number): void {
    const buffer = Buffer.alloc(Math.min(Math.floor(this.#maxBytes / 2), size))
    const tail = buffer.subarray(0, readSync(this.#fd, buffer, 0, buffer.length, size - buffer.length))
    // The file is open for appending, so writes continue at the new end.
    ftruncateSync(this.#fd, 0)
    writeSync(this.#fd, tail.subarray(tail.indexOf(0x0a) + 1))
  }
}
