/** The file of a capture, and what its user is told beside the frames. */
import { closeSync, openSync, writeSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import { BlockSplitter, parseBlocks } from "../../packets/pcapng/blocks.ts"
import type { Context } from "../context.ts"
import { plural } from "../render/text.ts"

export const CAPTURE_FILE_MAX_BYTES = 1_073_741_824

export interface CaptureFile {
  /** Returns false where the file would exceed its limit; it then ends with the block before. */
  write(blocks: Uint8Array): boolean
  close(): void
}

/** Errors: file_unwritable. */
export function openCaptureFile(path: string): CaptureFile {
  const attempt = <T>(action: () => T): T => {
    try {
      return action()
    } catch (thrown) {
      const { code = "" } = thrown as NodeJS.ErrnoException
      throw new OvlError("file_unwritable", `capture: cannot write ${path}: ${code}`, {
        hint: "name another file with -w",
        cause: thrown,
      })
    }
  }
  // Frames contain what the workloads say to each other.
  const file = attempt(() => openSync(path, "w", 0o600))
  let written = 0
  return {
    write: (blocks) => {
      if (written + blocks.length > CAPTURE_FILE_MAX_BYTES) return false
      for (let at = 0; at < blocks.length; ) at += attempt(() => writeSync(file, blocks, at))
      written += blocks.length
      return true
    },
    close: () => closeSync(file),
  }
}

/** Counts frames and drops, and tells which nodes capture and which do not. */
export class CaptureSummary {
  readonly #context: Pick<Context, "notice">
  readonly #stream = new BlockSplitter()
  readonly #dropped = new Map<number, number>()
  readonly #nodes = new Set<string>()
  /** All frames up to this time have arrived. */
  completeUntilMs = 0
  #frames = 0
  #hasBegun = false

  constructor(context: Pick<Context, "notice">) {
    this.#context = context
  }

  /** Returns the whole blocks that are there with this chunk. */
  add(chunk: Uint8Array): Uint8Array {
    const whole = this.#stream.add(chunk)
    for (const block of parseBlocks(whole, () => this.#frames++)) {
      this.#hasBegun = true
      if (block.kind === "statistics") {
        this.#dropped.set(block.interface, block.dropped)
        this.completeUntilMs = Number(block.time / 1_000_000n)
      } else if (block.kind === "interface") this.#noticeNode(block.name)
      else if (block.kind === "section" && block.comment !== null) this.#context.notice(block.comment)
    }
    return whole
  }

  /** A node declares its first point as soon as it captures. */
  #noticeNode(point: string): void {
    const node = point.slice(point.lastIndexOf("@") + 1)
    if (this.#nodes.has(node)) return
    this.#nodes.add(node)
    this.#context.notice(`capturing on ${node}`)
  }

  /** Errors: capture_failed if the stream ended before it began. */
  requireBegun(): void {
    if (!this.#hasBegun)
      throw new OvlError("capture_failed", "capture: the daemon could not start it", {
        hint: "the daemon's log has the reason: journalctl -u ovl",
      })
  }

  report(): void {
    if (!this.#hasBegun) return
    const dropped = this.#dropped.values().reduce((sum, each) => sum + each, 0)
    this.#context.notice(`${plural(this.#frames, "frame")} captured, ${dropped} dropped`)
  }
}
