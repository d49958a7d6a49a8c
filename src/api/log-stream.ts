/**
 * Streams a workload's log file and, while `more` returns true, what is appended to it. The log is limited by removing its
 * older half in place; after that a reader finds its position again by the bytes that it has sent last. If they are gone,
 * a line reports the gap. A file that is renamed is read to its end, then the new one.
 */
import { closeSync, fstatSync, openSync, readSync, statSync } from "node:fs"
import { nullOnErrno } from "../linux/errno.ts"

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

/** Reads the file only as fast as the stream is consumed. A missing file counts as empty. */
export function logStream(path: string, { tail, more, signal }: LogStreamOptions): ReadableStream<Uint8Array> {
  const reader = new LogReader(path, tail)
  return new ReadableStream<Uint8Array>({
    async pull(controller) {
      for (;;) {
        // Checked before reading, so that nothing written before the workload's end is missed.
        const mayGrow = more()
        const chunk = reader.next(mayGrow)
        if (chunk) return controller.enqueue(chunk)
        if ((!mayGrow && !reader.isWaiting) || signal.aborted) break
        await Bun.sleep(LOG_POLL_MS)
      }
      reader.close()
      controller.close()
    },
    cancel: () => reader.close(),
  })
}

class LogReader {
  /** The last call of `next` has put off something that a writer may still complete: a line, or the trimming. */
  isWaiting = false
  readonly #path: string
  #fd: number | null
  #offset = 0
  /** The bytes before the offset. */
  #last: Buffer = Buffer.alloc(0)

  constructor(path: string, tail?: number) {
    this.#path = path
    this.#fd = openIfExists(path)
    if (tail === undefined || this.#fd === null) return
    this.#offset = startOfTail(this.#fd, tail)
    const length = Math.min(this.#offset, LOG_REMEMBERED_BYTES)
    this.#last = readAt(this.#fd, this.#offset - length, length)
  }

  /** The next piece, or null if there is none now. */
  next(mayGrow: boolean): Uint8Array | null {
    this.#fd ??= openIfExists(this.#path)
    if (this.#fd === null) return null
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

  /** Whole lines if possible, so that a gap does not cut one. */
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
    // Trimming moves bytes towards the start only.
    const at = kept.subarray(0, this.#offset).lastIndexOf(this.#last)
    const notice = Buffer.from(this.#last.at(-1) === NEWLINE ? GAP_NOTICE : `\n${GAP_NOTICE}`)
    if (at >= 0) {
      this.#offset = at + this.#last.length
      // In output that repeats itself, the position is a guess.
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
 * The length of the lines at the end of `sent` with which `kept` begins: the log was cut within the remembered bytes.
 * 0 if they also occur earlier in `sent`, since a command that repeats them may have written them after a truncation.
 */
function overlapOf(sent: Buffer, kept: Buffer): number {
  for (let at = sent.indexOf(NEWLINE) + 1; at > 0 && at < sent.length; at = sent.indexOf(NEWLINE, at) + 1) {
    const end = sent.subarray(at)
    if (kept.subarray(0, end.length).equals(end)) return sent.indexOf(end) === at ? end.length : 0
  }
  return 0
}

/** Fewer bytes at the end of the file. */
function readAt(fd: number, offset: number, length: number): Buffer {
  const buffer = Buffer.alloc(length)
  return buffer.subarray(0, readSync(fd, buffer, 0, length, offset))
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
  return nullOnErrno(["ENOENT"], () => openSync(path, "r"))
}
