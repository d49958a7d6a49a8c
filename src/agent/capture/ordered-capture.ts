/** This node's part of a capture that another node asked for: sends its frames to the leader. */
import type { Clock } from "../../base/clock.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { CaptureProcess } from "./capture-process.ts"

/** Frames are sent together for this time, or when there are enough of them. */
const GATHER_MS = 20
const SENT_AT_ONCE_BYTES = 2_097_152
/** Without frames, the node asks this often whether the capture is still wanted. */
const QUIET_MS = 400

export interface OrderedCaptureOptions {
  cluster: Pick<Cluster, "sendCapture">
  nodeId: string
  round: string
  clock: Clock
}

/** Resolves when the capture has ended, for whatever reason. Never rejects. */
export async function sendFrames(process: CaptureProcess, options: OrderedCaptureOptions): Promise<void> {
  const { cluster, nodeId, round, clock } = options
  const output = new BufferedOutput(process.output)
  const pause = (ms: number) => new Promise<void>((resolve) => clock.after(ms, resolve))
  try {
    let isWanted = true
    while (isWanted) {
      await Promise.race([output.waitForData(), pause(QUIET_MS)])
      if (!output.ended && !output.isFull) await pause(GATHER_MS)
      const data = output.take(SENT_AT_ONCE_BYTES).toString("base64")
      const ended = output.ended
      for (let taken = false; isWanted && !taken; )
        ({ wanted: isWanted, taken } = await cluster.sendCapture({ nodeId, round, data, ended }))
      if (ended) break
    }
  } catch {
    // The leader is gone: the node that asked opens the capture again.
  }
  process.kill()
}

/** Reads a stream ahead, up to a limit; then the capture program waits and the kernel counts what it drops. */
class BufferedOutput {
  readonly #pieces: Uint8Array[] = []
  #bytes = 0
  #isEnded = false
  #changed = Promise.withResolvers<void>()

  constructor(stream: ReadableStream<Uint8Array>) {
    void this.#readAll(stream)
      .catch(() => {})
      .then(() => {
        this.#isEnded = true
        this.#signal()
      })
  }

  /** The stream has ended and everything was taken. */
  get ended(): boolean {
    return this.#isEnded && this.#bytes === 0
  }

  get isFull(): boolean {
    return this.#bytes >= SENT_AT_ONCE_BYTES
  }

  async waitForData(): Promise<void> {
    while (this.#bytes === 0 && !this.#isEnded) await this.#changed.promise
  }

  take(maxBytes: number): Buffer {
    const all = Buffer.concat(this.#pieces.splice(0))
    if (all.length > maxBytes) this.#pieces.push(all.subarray(maxBytes))
    this.#bytes = Math.max(0, all.length - maxBytes)
    this.#signal()
    return all.subarray(0, maxBytes)
  }

  async #readAll(stream: ReadableStream<Uint8Array>): Promise<void> {
    for await (const piece of stream) {
      this.#pieces.push(piece)
      this.#bytes += piece.length
      this.#signal()
      while (this.isFull) await this.#changed.promise
    }
  }

  #signal(): void {
    this.#changed.resolve()
    this.#changed = Promise.withResolvers<void>()
  }
}
