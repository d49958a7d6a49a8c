/** The output file of a capture, and the notices that are printed beside the frames. */
import { closeSync, openSync, writeSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import { plural } from "../../base/name-list.ts"
import type { CaptureOptions } from "../../model/diagnostics/capture.ts"
import { BlockSplitter, MISSING_POINT_PREFIX, parseBlocks } from "../../packets/pcapng/blocks.ts"
import type { BaseContext } from "../context.ts"

export const CAPTURE_FILE_MAX_GIB = 1
export const CAPTURE_FILE_MAX_BYTES = CAPTURE_FILE_MAX_GIB * 2 ** 30

/**
 * The output file of a capture. It is opened on first use, so that a refused request leaves an existing file unchanged.
 * Errors: file_unwritable.
 */
export class CaptureFile {
  #fd: number | null = null
  #written = 0

  constructor(private readonly path: string) {}

  descriptor(): number {
    // Only the owner may read the file, because frames contain the workloads' data.
    this.#fd ??= this.#attempt(() => openSync(this.path, "w", 0o600))
    return this.#fd
  }

  /** Appends the blocks. Returns false and writes nothing if the file would exceed its size limit. */
  write(blocks: Uint8Array): boolean {
    if (this.#written + blocks.length > CAPTURE_FILE_MAX_BYTES) return false
    const fd = this.descriptor()
    for (let at = 0; at < blocks.length;) at += this.#attempt(() => writeSync(fd, blocks, at))
    this.#written += blocks.length
    return true
  }

  close(): void {
    if (this.#fd !== null) closeSync(this.#fd)
  }

  #attempt(action: () => number): number {
    try {
      return action()
    } catch (thrown) {
      throw unwritable(this.path, (thrown as NodeJS.ErrnoException).code ?? "")
    }
  }
}

export function unwritable(path: string, code: string): OvlError {
  return new OvlError("file_unwritable", `capture: cannot write ${path}: ${code}`, {
    hint: "name another file with -w",
  })
}

/** Counts frames and drops, and tells which nodes capture and which do not. */
export class CaptureSummary {
  readonly #context: BaseContext
  readonly #stream = new BlockSplitter()
  readonly #dropped = new Map<number, number>()
  readonly #nodes = new Set<string>()
  /** All frames up to this time have arrived. */
  completeUntilMs = 0
  /** The number of captured frames. Null if it is unknown because the capture program was killed. */
  frames: number | null = 0
  #hasBegun = false

  readonly #limits: Pick<CaptureOptions, "count" | "forMs">
  readonly #startedAt = performance.now()

  constructor(context: BaseContext, limits: Pick<CaptureOptions, "count" | "forMs">) {
    this.#context = context
    this.#limits = limits
  }

  /** Consumes a chunk of the pcapng stream, and returns the blocks that the chunk completes. */
  add(chunk: Uint8Array): Uint8Array {
    const whole = this.#stream.add(chunk)
    for (const block of parseBlocks(whole, () => this.frames!++)) {
      this.#hasBegun = true
      if (block.kind === "statistics") {
        this.#dropped.set(block.interface, block.dropped)
        this.completeUntilMs = Number(block.time / 1_000_000n)
      } else if (block.kind === "interface") this.#noticeNode(block.name, block.description)
      else if (block.kind === "section" && block.comment !== null) this.#context.notice(block.comment)
    }
    return whole
  }

  /** Prints a notice when a node begins to capture, which is when it declares its first capture point. */
  #noticeNode(point: string, description: string | null): void {
    if (point.startsWith(MISSING_POINT_PREFIX)) return this.#context.notice(description ?? point)
    const node = point.slice(point.lastIndexOf("@") + 1)
    if (this.#nodes.has(node)) return
    this.#nodes.add(node)
    this.#context.notice(`capturing on ${node}`)
  }

  /**
   * Prints the counts of captured and dropped frames. Errors: capture_failed if the capture program did not start, or
   * ended before a limit or an interrupt.
   */
  close(interrupt: AbortSignal, isFileFull = false): void {
    const dropped = this.#dropped.values().reduce((sum, each) => sum + each, 0)
    const isCounted = this.#hasBegun && this.frames !== null
    if (isCounted) this.#context.notice(`${plural(this.frames ?? 0, "frame")} captured, ${dropped} dropped`)
    if (interrupt.aborted || (isCounted && (isFileFull || this.#isAtLimit()))) return
    throw new OvlError("capture_failed", `capture: the daemon could not ${this.#hasBegun ? "finish" : "start"} it`, {
      hint: "the daemon's log has the reason: journalctl -u ovl",
    })
  }

  #isAtLimit(): boolean {
    const { count = Number.POSITIVE_INFINITY, forMs = Number.POSITIVE_INFINITY } = this.#limits
    return (this.frames ?? 0) >= count || performance.now() - this.#startedAt >= forMs
  }
}
