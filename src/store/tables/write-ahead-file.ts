/** The write-ahead file on disk. replicated/write-ahead-log.ts defines its content. */
import { closeSync, constants, fdatasyncSync, ftruncateSync, openSync, readFileSync, readSync, writev } from "node:fs"
import { getUint48 } from "../../base/bytes.ts"
import type { OvlError } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import { writeAt } from "../../linux/libc.ts"
import { writeBegan, writeEnded } from "../../linux/files/stalled-writes.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { storeFailed, type WriteAheadFile } from "./backend.ts"
import type { DataFileGuard } from "./data-file-guard.ts"

const NO_SPACE = ["ENOSPC", "EDQUOT"]

export class DiskWriteAheadFile implements WriteAheadFile {
  readonly path: string
  readonly #fd: number
  readonly #guard: DataFileGuard
  readonly #diskFull: () => OvlError
  #next: { bytes: Uint8Array; offset: number } = { bytes: new Uint8Array(), offset: 0 }

  /** The file must exist. `diskFull` handles a write that found no space, as on a copy-on-write file system. */
  constructor(path: string, guard: DataFileGuard, diskFull: () => OvlError) {
    this.path = path
    // With O_DSYNC a record is durable after one call, and so after one round through another thread.
    this.#fd = openSync(path, constants.O_RDWR | constants.O_DSYNC)
    this.#guard = guard
    this.#diskFull = diskFull
  }

  newCycle(): number {
    return getUint48(systemRandom.bytes(6), 0) || 1
  }

  read(): Uint8Array {
    // The file is flushed first, because a killed daemon may have left a record only in the page cache.
    try {
      fdatasyncSync(this.#fd)
    } catch (thrown) {
      throw storeFailed(thrown)
    }
    return readFileSync(this.path)
  }

  /**
   * Fills the file with zeros. fallocate(2) would not do: the first write to each of its blocks changes the extent
   * tree, which needs a second flush.
   */
  allocate(bytes: number): boolean {
    try {
      writeAt(this.#fd, new Uint8Array(bytes), 0)
      ftruncateSync(this.#fd, bytes)
      fdatasyncSync(this.#fd)
      return true
    } catch (thrown) {
      if (!isErrno(thrown, ...NO_SPACE)) throw storeFailed(thrown)
      this.empty()
      return false
    }
  }

  write(bytes: Uint8Array, offset: number): void {
    this.#guard.checkContent()
    this.#next = { bytes, offset }
  }

  flushNow(): void {
    try {
      writeAt(this.#fd, this.#next.bytes, this.#next.offset)
    } catch (thrown) {
      throw this.#explain(thrown)
    }
  }

  async flush(): Promise<void> {
    const { bytes, offset } = this.#next
    writeBegan(this.path)
    try {
      for (let at = 0; at < bytes.length;) at += await this.#writeSome(bytes.subarray(at), offset + at)
    } catch (thrown) {
      throw this.#explain(thrown)
    } finally {
      writeEnded(this.path)
    }
  }

  /**
   * Writes in Bun's pool, because even a write to the page cache blocks on a frozen file system. Unlike `write`, Bun's
   * `writev` calls the C library, where the power-cut tests record the write.
   */
  #writeSome(bytes: Uint8Array, offset: number): Promise<number> {
    return new Promise((resolve, reject) => {
      writev(this.#fd, [bytes], offset, (error, count) => (error ? reject(error) : resolve(count)))
    })
  }

  #explain(thrown: unknown): OvlError {
    if (!isErrno(thrown, ...NO_SPACE)) return storeFailed(thrown)
    const { bytes, offset } = this.#next
    const found = Buffer.alloc(bytes.length)
    readSync(this.#fd, found, 0, found.length, offset)
    // If the page cache has the whole record, only its flush has failed, and the record may still reach the disk.
    return found.equals(bytes) ? storeFailed(thrown) : this.#diskFull()
  }

  empty(): void {
    ftruncateSync(this.#fd, 0)
  }

  close(): void {
    closeSync(this.#fd)
  }
}
