/** A log file of bounded size: when it is full, the older half is dropped. */
import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from "node:fs"

export class BoundedLog {
  readonly #fd: number
  readonly #maxBytes: number
  #size: number

  constructor(path: string, maxBytes: number) {
    this.#fd = openSync(path, "a+", 0o600)
    this.#maxBytes = maxBytes
    this.#size = fstatSync(this.#fd).size
  }

  /** Drops output that the file system has no space for, so that the command continues. */
  append(chunk: Uint8Array): void {
    const kept = chunk.length > this.#maxBytes / 2 ? chunk.subarray(chunk.length - this.#maxBytes / 2) : chunk
    try {
      if (this.#size + kept.length > this.#maxBytes) this.#dropOlderHalf()
      this.#size += writeSync(this.#fd, kept)
    } catch {
      this.#size = fstatSync(this.#fd).size
    }
  }

  close(): void {
    closeSync(this.#fd)
  }

  /** Keeps the newest half, starting at a line. */
  #dropOlderHalf(): void {
    const half = Math.floor(this.#maxBytes / 2)
    const tail = Buffer.alloc(Math.min(half, this.#size))
    readSync(this.#fd, tail, 0, tail.length, this.#size - tail.length)
    const lineEnd = tail.indexOf(0x0a)
    const rest = lineEnd < 0 ? tail : tail.subarray(lineEnd + 1)
    // The file is open for appending, so writes continue at the new end.
    ftruncateSync(this.#fd, 0)
    this.#size = writeSync(this.#fd, rest)
  }
}
