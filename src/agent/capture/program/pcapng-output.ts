/** Writes pcapng to a file or pipe in large pieces that end with a whole block. */
import { writeSync } from "node:fs"
import { enlargePipe } from "../../../linux/descriptors.ts"
import { OUTPUT_FULL } from "../../../model/diagnostics/capture-handover.ts"
import { poll, POLLOUT } from "../../../linux/libc.ts"

const BUFFER_BYTES = 1_048_576
/** A piece of this size is not worth copying. */
const DIRECT_BYTES = 131_072
const WRITE_WAIT_MS = 1_000

/** Nothing more can be written. The message is `stoppedBy` of `HandoverOutcome`. */
export class OutputEnded extends Error {}

export class PcapngOutput {
  readonly #fd: number
  readonly #buffer = new Uint8Array(BUFFER_BYTES)
  #used = 0
  #leftBytes: number

  constructor(fd: number, maxBytes: number | null) {
    enlargePipe(fd, BUFFER_BYTES)
    this.#leftBytes = maxBytes ?? Number.POSITIVE_INFINITY
    this.#fd = fd
  }

  block(bytes: Uint8Array): void {
    this.#leftBytes -= bytes.length
    if (this.#leftBytes < 0 || bytes.length >= DIRECT_BYTES || this.#used + bytes.length > BUFFER_BYTES) this.flush()
    if (this.#leftBytes < 0) throw new OutputEnded(OUTPUT_FULL)
    if (bytes.length >= DIRECT_BYTES) return this.#write(bytes)
    this.#buffer.set(bytes, this.#used)
    this.#used += bytes.length
  }

  /** Waits for a slow reader; meanwhile the kernel counts the frames that find no space. Throws `OutputEnded`. */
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
        if (code !== "EAGAIN") throw new OutputEnded(code === "ECONNRESET" ? "EPIPE" : code)
        poll(this.#fd, POLLOUT, WRITE_WAIT_MS)
      }
    }
  }
}
