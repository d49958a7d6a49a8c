/**
 * Streams a workload's log file and, while `more` returns true, what is appended to it. The log is limited by removing its
 * older half in place; after that a reader finds its position again by the bytes that it has sent last.
 */
import { closeSync, fstatSync, openSync, readSync } from "node:fs"

/** Size of the pieces in which a log is read, and the polling interval while it is followed. */
const LOG_CHUNK_BYTES = 65_536
const LOG_POLL_MS = 200
/** Bytes that a reader remembers to find its position after the log was trimmed. */
const LOG_REMEMBERED_BYTES = 256

export interface LogStreamOptions {
  /** Start with the last `tail` lines; default: the whole file. */
  tail?: number
  /** Whether the file may still grow. */
  more(): boolean
  signal: AbortSignal
}

/** Reads the file only as fast as the stream is consumed. A missing file counts as empty. */
export function logStream(path: string, { tail, more, signal }: LogStreamOptions): ReadableStream<Uint8Array> {
  const reader = new LogReader(path, tail)
  return new ReadableStream<Uint8Array>({
    async pull(controller) {
      for (;;) {
        // Checked before reading, so that nothing written before the workload's end is missed.
        const mayGrow = more()
        const chunk = reader.next()
        if (chunk) return controller.enqueue(chunk)
        if (!mayGrow || signal.aborted) break
        await Bun.sleep(LOG_POLL_MS)
      }
      reader.close()
      controller.close()
    },
    cancel: () => reader.close(),
  })
}

class LogReader {
  readonly #path: string
  #fd: number | null = null
  #offset = 0
  #last: Buffer = Buffer.alloc(0)

  constructor(path: string, tail?: number) {
    this.#path = path
    if (tail === undefined) return
    this.#fd = openIfExists(path)
    if (this.#fd !== null) this.#offset = startOfTail(this.#fd, tail)
  }

  /** The next piece, or null at the end of the file. */
  next(): Uint8Array | null {
    this.#fd ??= openIfExists(this.#path)
    if (this.#fd === null) return null
    const { size } = fstatSync(this.#fd)
    if (size < this.#offset) this.#offset = this.#findOffsetAfterTrim(this.#fd, size)
    const chunk = Buffer.alloc(Math.min(LOG_CHUNK_BYTES, size - this.#offset))
    const length = readSync(this.#fd, chunk, 0, chunk.length, this.#offset)
    if (length === 0) return null
    this.#offset += length
    const read = chunk.subarray(0, length)
    this.#last = Buffer.concat([this.#last, read]).subarray(-LOG_REMEMBERED_BYTES)
    return read
  }

  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
    this.#fd = null
  }

  /** The offset after the most recently sent bytes, if the file still contains them; otherwise 0. */
  #findOffsetAfterTrim(fd: number, size: number): number {
    const kept = Buffer.alloc(size)
    readSync(fd, kept, 0, size, 0)
    const fullMatch = kept.lastIndexOf(this.#last)
    if (fullMatch >= 0) return fullMatch + this.#last.length
    let length = Math.min(this.#last.length, size)
    while (length > 0 && !kept.subarray(0, length).equals(this.#last.subarray(-length))) length--
    return length
  }
}

/** The offset of the last `lines` lines, including an incomplete one. Reads backwards from the end. */
function startOfTail(fd: number, lines: number): number {
  const { size } = fstatSync(fd)
  if (lines === 0) return size
  const piece = Buffer.alloc(LOG_CHUNK_BYTES)
  let left = lines
  // A newline at the very end does not start a line.
  let end = size - 1
  while (end > 0) {
    const start = Math.max(0, end - piece.length)
    const length = readSync(fd, piece, 0, end - start, start)
    for (let at = length - 1; at >= 0; at--) if (piece[at] === NEWLINE && --left === 0) return start + at + 1
    end = start
  }
  return 0
}

const NEWLINE = 0x0a

function openIfExists(path: string): number | null {
  try {
    return openSync(path, "r")
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null
    throw error
  }
}
