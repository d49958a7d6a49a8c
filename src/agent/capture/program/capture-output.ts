/** Where the blocks of a capture go: to the daemon, or to a file that the caller has handed over. */
import { writeSync } from "node:fs"
import { connectUnix, receiveDescriptor } from "../../../linux/descriptor-passing.ts"
import { isErrno } from "../../../linux/errno.ts"
import { MSG_DONTWAIT, recv } from "../../../linux/libc.ts"
import type { HandoverOutcome } from "../../../model/diagnostics/capture-handover.ts"
import { PcapngOutput } from "./pcapng-output.ts"
import type { CaptureTask } from "./task.ts"

const STDOUT = 1

export class CaptureOutput {
  /** Frames go to the first output only. */
  readonly #outputs = [new PcapngOutput(STDOUT, null)]
  readonly #caller: number | null
  #frames = 0

  /** With a handover, blocks until the caller has sent its descriptor, unless the caller is unreachable. */
  constructor(handover: CaptureTask["handover"]) {
    this.#caller = handover && connectUnix(handover.socket)
    const fd = this.#caller === null ? null : receiveDescriptor(this.#caller)
    if (handover && fd !== null) this.#outputs.unshift(new PcapngOutput(fd, handover.maxBytes))
  }

  /** True if the caller has sent a byte since the last call, or has disconnected. */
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
    try {
      if (this.#caller !== null) writeSync(this.#caller, JSON.stringify(outcome))
    } catch (error) {
      if (!isErrno(error, "EPIPE", "ECONNRESET")) throw error
    }
  }
}
