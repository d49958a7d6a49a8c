/** Writes the daemon's log without blocking or failing: a stalled reader or a full or hung disk must not stop the node. */
import { fstatSync, readlinkSync, writeSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { POLLOUT, poll } from "../../linux/libc.ts"
import { type RunningWrites, startAppend } from "../../linux/files/parallel-write.ts"
import { writeBegan, writeEnded } from "../../linux/files/stalled-writes.ts"

const QUEUE_MAX_BYTES = 1_048_576
/**
 * The most bytes of the log in one write. It is PIPE_BUF: a pipe that poll(2) reports as writable takes this much
 * without blocking.
 */
const WRITE_MAX_BYTES = 4_096
const RETRY_MS = 50
const DRAIN_MS = 1_000
/** How long a write to a log file may block the event loop. */
const FILE_WAIT_MS = 200

export class LogOutput {
  readonly #fd: number
  readonly #onDropped: (lines: number) => void
  readonly #queue: Uint8Array[] = []
  /** The log's path if it is a regular file, which poll(2) always reports as writable. */
  readonly #path: string | null
  /** The write of the first queued lines to that file. */
  #appending: { write: RunningWrites; lines: number } | null = null
  #queuedBytes = 0
  #dropped = 0
  #retry: Timer | undefined
  #isDeferring = false
  #turnEnd: NodeJS.Immediate | undefined

  /**
   * Writes the log to the descriptor `fd`. `onDropped` is called when the descriptor has taken all queued lines, and
   * others were lost.
   */
  constructor(fd: number, onDropped: (lines: number) => void) {
    this.#fd = fd
    this.#onDropped = onDropped
    const isFile = tryOr(false, () => fstatSync(fd).isFile())
    this.#path = isFile ? tryOr(`/dev/fd/${fd}`, () => readlinkSync(`/proc/self/fd/${fd}`)) : null
  }

  /**
   * Until `serving` settles, the log lines of one turn of the event loop are written at its end, so that they do not
   * delay the daemon's responses. Before and afterwards they keep their order with what else the command prints.
   */
  deferDuring<T>(serving: Promise<T>): Promise<T> {
    this.#isDeferring = true
    return serving.finally(() => {
      this.#isDeferring = false
      this.#flush(0)
    })
  }

  write(line: string): void {
    if (this.#queuedBytes >= QUEUE_MAX_BYTES) this.#flush(0)
    if (this.#queuedBytes >= QUEUE_MAX_BYTES) this.#dropped++
    else {
      const bytes = Buffer.from(line)
      this.#queue.push(bytes)
      this.#queuedBytes += bytes.length
    }
    if (!this.#isDeferring) return this.#flush(0)
    this.#turnEnd ??= setImmediate(() => {
      this.#turnEnd = undefined
      this.#flush(0)
    })
  }

  /** Writes the queued lines, and blocks for up to a second to do so. Call this before the process exits. */
  drain(): void {
    this.#flush(DRAIN_MS)
  }

  #flush(waitMs: number): void {
    clearTimeout(this.#retry)
    try {
      if (this.#path) this.#writeToFile(this.#path, waitMs)
      else this.#writeUntil(performance.now() + waitMs)
    } catch {
      // The disk is full or the pipe is closed. The next log line retries the write.
      return
    }
    if (this.#queue.length > 0) this.#retry = setTimeout(() => this.#flush(0), RETRY_MS).unref()
    else if (this.#dropped > 0) {
      const lines = this.#dropped
      this.#dropped = 0
      this.#onDropped(lines)
    }
  }

  /** Writes on a thread of the C library, because a thread with JavaScript takes megabytes. */
  #writeToFile(path: string, waitMs: number): void {
    while (this.#queue.length > 0) {
      if (!this.#appending) {
        const write = startAppend({ fd: this.#fd, bytes: Buffer.concat(this.#queue) })
        if (!write) return this.#writeUntil(0)
        this.#appending = { write, lines: this.#queue.length }
        writeBegan(path)
        write.blockFor(FILE_WAIT_MS)
      }
      const { write, lines } = this.#appending
      write.blockFor(waitMs)
      if (write.isRunning) return
      this.#appending = null
      writeEnded(path)
      for (const line of this.#queue.splice(0, lines)) this.#queuedBytes -= line.length
      try {
        write.wait()
      } catch (error) {
        this.#dropped += lines
        throw error
      }
    }
  }

  /**
   * Writes queued lines until the deadline. Uses poll(2), because O_NONBLOCK would also affect the other processes that
   * share the descriptor.
   */
  #writeUntil(deadline: number): void {
    for (let [first] = this.#queue; first !== undefined; [first] = this.#queue) {
      if (poll(this.#fd, POLLOUT, Math.max(0, Math.floor(deadline - performance.now()))) === 0) return
      const written = writeSync(this.#fd, first.subarray(0, WRITE_MAX_BYTES))
      this.#queuedBytes -= written
      if (written === first.length) this.#queue.shift()
      else this.#queue[0] = first.subarray(written)
    }
  }
}
