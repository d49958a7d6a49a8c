/** Where the blocks of a capture go: to the daemon, or to a file that the caller has handed over. */
import { writeSync } from "node:fs"
import { connectUnix, receiveDescriptor } from "../../../linux/net/descriptor-passing.ts"
import { nullOnErrno } from "../../../linux/errno.ts"
import { poll, POLLOUT } from "../../../linux/libc.ts"
import { MSG_DONTWAIT, recv } from "../../../linux/net/sockets.ts"
import { type HandoverOutcome, OUTPUT_FULL } from "../../../model/diagnostics/capture-handover.ts"
import type { CaptureTask } from "./task.ts"
import { enlargePipe } from "../../../linux/process/descriptors.ts"
import { interfaceBlock, statisticsBlock } from "../../../packets/pcapng/blocks.ts"

const STDOUT = 1

export class CaptureOutput {
  /** The outputs. Frames go only to the first; all other blocks go to every output. */
  readonly #outputs = [new PcapngOutput(STDOUT, null)]
  readonly #caller: number | null
  #frames = 0

  /** If `handover` is set, blocks until the caller has sent its file descriptor, unless the caller is unreachable. */
  constructor(handover: CaptureTask["handover"]) {
    this.#caller = handover && connectUnix(handover.socket)
    const fd = this.#caller === null ? null : receiveDescriptor(this.#caller)
    if (handover && fd !== null) this.#outputs.unshift(new PcapngOutput(fd, handover.maxBytes))
  }

  /** True if the caller that handed over the output file has disconnected, or has sent a byte since the last call. */
  isEndRequested(): boolean {
    return this.#caller !== null && recv(this.#caller, new Uint8Array(1), MSG_DONTWAIT) >= 0
  }

  /** Writes a pcapng block that is not a frame. */
  block(bytes: Uint8Array): void {
    for (const output of this.#outputs) output.block(bytes)
  }

  frames(blocks: Uint8Array, count: number): void {
    this.#outputs[0]!.block(blocks)
    this.#frames += count
  }

  flush(): void {
    for (const output of this.#outputs) output.flush()
  }

  report(stoppedBy: HandoverOutcome["stoppedBy"]): void {
    const outcome: HandoverOutcome = { frames: this.#frames, stoppedBy }
    const caller = this.#caller
    if (caller !== null) nullOnErrno(["EPIPE", "ECONNRESET"], () => writeSync(caller, JSON.stringify(outcome)))
  }
}

/** The size of the buffer that collects pcapng blocks, so that a file or pipe gets large pieces of whole blocks. */
const BUFFER_BYTES = 1_048_576
/** Data of at least this size is written directly, without being copied to the buffer. */
const DIRECT_BYTES = 131_072
const WRITE_WAIT_MS = 1_000

/** Thrown when nothing more can be written. Its message becomes `HandoverOutcome.stoppedBy`. */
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

  /**
   * Writes the buffer, and waits for a slow reader. Meanwhile the kernel counts the frames that find no space. Throws
   * `OutputEnded`.
   */
  flush(): void {
    this.#write(this.#buffer.subarray(0, this.#used))
    this.#used = 0
  }

  #write(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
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

/** The interfaces of a pcapng file. An interface is declared in the file when it is first used. */

/** The numbers of frames received and dropped since the capture began. */
export interface FrameCounts {
  received: number
  dropped: number
}

export class InterfaceTable {
  readonly #indexes = new Map<string, number>()
  readonly #counts = new Map<number, FrameCounts>()
  readonly #changed = new Set<number>()

  constructor(
    private readonly output: Pick<PcapngOutput, "block">,
    private readonly snaplen: number,
  ) {}

  /**
   * Returns the index of a pcapng interface, and declares the interface if it is new. The description is part of its
   * identity, because a workload on two networks has an interface of the same name on each.
   */
  indexOf(name: string, description: string | null): number {
    const key = `${name} ${description}`
    const known = this.#indexes.get(key)
    if (known !== undefined) return known
    const index = this.#indexes.size
    this.#indexes.set(key, index)
    this.output.block(interfaceBlock(name, description, this.snaplen))
    return index
  }

  count(index: number, { received, dropped }: FrameCounts): void {
    if (this.#counts.get(index)?.received !== received) this.#changed.add(index)
    this.#counts.set(index, { received, dropped })
  }

  /**
   * Writes the statistics of the interfaces whose counts have changed, or else of any one interface, so that the reader
   * learns that all frames up to `time` are written.
   */
  writeStatistics(time: bigint): void {
    for (const index of this.#changed.size > 0 ? this.#changed : this.#counts.keys().take(1)) {
      const { received, dropped } = this.#counts.get(index)!
      this.output.block(statisticsBlock(index, time, received, dropped))
    }
    this.#changed.clear()
  }
}
