/** Writes pcapng to a pipe in large pieces that end with a whole block. */
import { writeSync } from "node:fs"
import { poll, POLLOUT } from "../../../linux/libc.ts"

const BUFFER_BYTES = 1_048_576
/** A piece of this size is not worth copying. */
const DIRECT_BYTES = 131_072
const WRITE_WAIT_MS = 1_000

/** The reader has closed the pipe. */
export class ReaderGone extends Error {}

export class PcapngOutput {
  readonly #fd: number
  readonly #buffer = new Uint8Array(BUFFER_BYTES)
  #used = 0

  constructor(fd: number) {
    this.#fd = fd
  }

  block(bytes: Uint8Array): void {
    if (bytes.length >= DIRECT_BYTES || this.#used + bytes.length > BUFFER_BYTES) this.flush()
    if (bytes.length >= DIRECT_BYTES) return this.#write(bytes)
    this.#buffer.set(bytes, this.#used)
    this.#used += bytes.length
  }

  /** Waits for a slow reader; meanwhile the kernel counts the frames that find no space. Throws `ReaderGone`. */
  flush(): void {
    this.#write(this.#buffer.subarray(0, this.#used))
    this.#used = 0
  }

  #write(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length; ) {
      try {
        at += writeSync(this.#fd, bytes, at, bytes.length - at)
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException
        if (code !== "EAGAIN") throw code === "EPIPE" || code === "ECONNRESET" ? new ReaderGone() : error
        poll(this.#fd, POLLOUT, WRITE_WAIT_MS)
      }
    }
  }
}
