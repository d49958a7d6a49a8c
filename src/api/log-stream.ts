/**
 * Streams a workload's log file and, while `more` returns true, what is appended to it. The log's size is limited by
 * removing its older half in place; a reader then finds its position again by searching for the bytes that it sent
 * last. If those bytes are gone, a line reports the gap. A file that is renamed is read to its end, and the stream
 * continues with the new file.
 */
import { closeSync, fstatSync, openSync, readSync, statSync } from "node:fs"
import { pausesUntilLocked } from "../agent/workload/log-budget.ts"
import { nullOnErrno } from "../linux/errno.ts"
import { tryLock, unlock } from "../linux/libc.ts"

/** Size of the pieces in which a log is read, and the polling interval while it is followed. */
const LOG_CHUNK_BYTES = 65_536
const LOG_POLL_MS = 200
/** Bytes that a reader remembers to find its position after the log was trimmed. */
const LOG_REMEMBERED_BYTES = 1_024
export const GAP_NOTICE = "ovl: the log was trimmed or truncated here; lines may be missing\n"

export interface LogStreamOptions {
  /** Start with the last `tail` lines; default: the whole file. */
  tail?: number
  /** Whether the file may still grow. */
  more(): boolean
  signal: AbortSignal
}

/** Returns a log file as a stream that reads only as fast as it is consumed. A missing file counts as empty. */
export function logStream(path: string, { tail, more, signal }: LogStreamOptions): ReadableStream<Uint8Array> {
  const reader = new LogReader(path, tail)
  let isCancelled = false
  return new ReadableStream<Uint8Array>({
    async pull(controller) {
      for (;;) {
        for (const ms of pausesUntilLocked(() => reader.tryLock())) await Bun.sleep(ms)
        if (isCancelled) return
        // `more` is called before the read, so that nothing written before the workload's end is missed.
        const mayGrow = more()
        const chunk = reader.nextAndUnlock(mayGrow)
        if (chunk) return controller.enqueue(chunk)
        if ((!mayGrow && !reader.isWaiting) || signal.aborted) break
        await Bun.sleep(LOG_POLL_MS)
      }
      reader.close()
      controller.close()
    },
    cancel() {
      isCancelled = true
      reader.close()
    },
  })
}

class LogReader {
  /** Whether the last call of `next` returned null to let a writer finish a partial line or the trimming of the log. */
  isWaiting = false
  readonly #path: string
  #fd: number | null
  /** The number of last lines to start with, until the first read. */
  #tail: number | undefined
  #offset = 0
  /** The last bytes before the offset, by which the reader finds its position after the log was trimmed. */
  #last: Buffer = Buffer.alloc(0)

  constructor(path: string, tail?: number) {
    this.#path = path
    this.#fd = openIfExists(path)
    if (this.#fd !== null) this.#tail = tail
  }

  /** Returns false while a trim moves the log's lines, which leaves some of them torn or doubled until it ends. */
  tryLock(): boolean {
    return this.#fd === null || tryLock(this.#fd, "shared")
  }

  nextAndUnlock(mayGrow: boolean): Uint8Array | null {
    try {
      return this.next(mayGrow)
    } finally {
      if (this.#fd !== null) unlock(this.#fd)
    }
  }

  /** Returns the next piece of the log, or null if nothing can be read now. */
  next(mayGrow: boolean): Uint8Array | null {
    this.#fd ??= openIfExists(this.#path)
    if (this.#fd === null) return null
    if (this.#tail !== undefined) this.#seekTail(this.#fd, this.#tail)
    const hasWaited = this.isWaiting
    this.isWaiting = false
    const current = statSync(this.#path, { throwIfNoEntry: false })
    const known = this.#last.length
    const read = readAt(this.#fd, this.#offset - known, known + LOG_CHUNK_BYTES)
    if (!read.subarray(0, known).equals(this.#last)) return this.#findPosition(this.#fd, mayGrow, hasWaited)
    const fresh = read.subarray(known)
    if (fresh.length > 0) return this.#take(fresh, mayGrow && !hasWaited)
    if (!current || current.ino === fstatSync(this.#fd).ino) return null
    this.close()
    this.#rewind()
    return this.next(mayGrow)
  }

  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
    this.#fd = null
  }

  #seekTail(fd: number, lines: number): void {
    this.#tail = undefined
    this.#offset = startOfTail(fd, lines)
    const length = Math.min(this.#offset, LOG_REMEMBERED_BYTES)
    this.#last = readAt(fd, this.#offset - length, length)
  }

  /**
   * Advances the read position over new bytes, and returns them. Stops at a line end if possible, so that a later trim
   * of the log cuts no line.
   */
  #take(fresh: Buffer, mayWait: boolean): Uint8Array | null {
    const lineEnd = fresh.lastIndexOf(NEWLINE) + 1
    this.isWaiting = lineEnd === 0 && mayWait && fresh.length < LOG_CHUNK_BYTES
    if (this.isWaiting) return null
    const piece = lineEnd === 0 ? fresh : fresh.subarray(0, lineEnd)
    this.#offset += piece.length
    this.#last = Buffer.concat([this.#last, piece]).subarray(-LOG_REMEMBERED_BYTES)
    return piece
  }

  #findPosition(fd: number, mayGrow: boolean, hasWaited: boolean): Uint8Array | null {
    const kept = readAt(fd, 0, fstatSync(fd).size)
    // The search covers only the bytes before the offset, because trimming moves bytes only towards the start.
    const at = kept.subarray(0, this.#offset).lastIndexOf(this.#last)
    const notice = Buffer.from(this.#last.at(-1) === NEWLINE ? GAP_NOTICE : `\n${GAP_NOTICE}`)
    if (at >= 0) {
      this.#offset = at + this.#last.length
      // If the last sent bytes occur more than once in the trimmed log, the position is a guess, so a gap is reported.
      return kept.indexOf(this.#last) === at ? this.next(mayGrow) : notice
    }
    const overlap = overlapOf(this.#last, kept)
    if (overlap > 0) {
      this.#offset = overlap
      this.#last = this.#last.subarray(-overlap)
      return this.next(mayGrow)
    }
    this.isWaiting = !hasWaited
    if (this.isWaiting) return null
    this.#rewind()
    return notice
  }

  #rewind(): void {
    this.#offset = 0
    this.#last = Buffer.alloc(0)
  }
}

/**
 * Returns the length of the lines that both end `sent` and begin `kept`. Such an overlap means that the log was cut
 * within the remembered bytes. Returns 0 if these lines also occur earlier in `sent`, since a command that repeats them
 * may have written them after a truncation.
 */
function overlapOf(sent: Buffer, kept: Buffer): number {
  for (let at = sent.indexOf(NEWLINE) + 1; at > 0 && at < sent.length; at = sent.indexOf(NEWLINE, at) + 1) {
    const end = sent.subarray(at)
    if (kept.subarray(0, end.length).equals(end)) return sent.indexOf(end) === at ? end.length : 0
  }
  return 0
}

/** Reads `length` bytes at `offset`, or fewer if the file ends before. */
function readAt(fd: number, offset: number, length: number): Buffer {
  const buffer = Buffer.alloc(length)
  return buffer.subarray(0, readSync(fd, buffer, 0, length, offset))
}

/** Returns the offset at which the last `lines` lines start, counting an incomplete last line. Reads backwards. */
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
  return nullOnErrno(["ENOENT"], () => openSync(path, "r"))
}
