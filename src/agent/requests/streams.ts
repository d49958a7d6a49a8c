/**
 * The two ends of a stream between nodes. A slow reader blocks the leader's queue, which in turn blocks the sources.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { randomHex } from "../../base/random.ts"
import type { IncomingStream, RequestAdapter } from "../../cluster/requests/adapter.ts"
import type { StreamChunk, StreamName, StreamParams } from "../../model/diagnostics/requests.ts"
import type { AgentContext } from "../components.ts"

/**
 * The time for all nodes to begin their streams. After a change of leader, the request comes with the next heartbeat.
 */
const START_MAX_MS = 6_000
/** Pause before the stream is opened again after a change of leader. */
const REOPEN_PAUSE_MS = 500
/** Bytes are collected for this time and then sent together, or sooner when `SENT_AT_ONCE_BYTES` are ready. */
const GATHER_MS = 20
const SENT_AT_ONCE_BYTES = 2_097_152
/** While a source has no bytes to send, its node asks this often whether the stream is still wanted. */
const QUIET_MS = 400

interface StreamReaderOptions extends Pick<AgentContext, "clock" | "random"> {
  adapter: RequestAdapter
  nodeIds: readonly string[]
  params: StreamParams<StreamName>
  share: string | undefined
}

/** Reads a stream from other nodes, on the node that requested it. */
export class StreamReader {
  #round = ""

  constructor(private readonly deps: StreamReaderOptions) {}

  /** Requests the stream from the nodes. Throws the cluster's errors, and capture_busy (unavailable). */
  open(): Promise<void> {
    const { adapter, nodeIds, params, share, random } = this.deps
    this.#round = randomHex(random, 16)
    return adapter.openStream(nodeIds, this.#round, params, share)
  }

  /**
   * Passes the chunks on until `over` resolves, then ends the stream on the other nodes. A node that does not begin in
   * time counts as ended. After a change of leader all streams end and begin again.
   */
  async pipe(onChunk: (chunk: StreamChunk) => Promise<void>, over: Promise<unknown>): Promise<void> {
    const { adapter, nodeIds, clock } = this.deps
    let isOver = false
    void over.then(() => {
      isOver = true
    })
    const end = (ids: Iterable<string>) =>
      Promise.all([...ids].map((nodeId) => onChunk({ nodeId, data: "", ended: true })))
    const silent = new Set(nodeIds)
    const cancel = clock.after(START_MAX_MS, () => void end(silent))
    while (!isOver) {
      try {
        for (const chunk of await adapter.readStream(this.#round, false)) {
          silent.delete(chunk.nodeId)
          await onChunk(chunk)
        }
      } catch {
        await end(nodeIds)
        await sleep(clock, REOPEN_PAUSE_MS)
        if (!isOver) await this.open().catch(() => {})
      }
    }
    cancel()
    // Tell the leader that the stream is over. Without this call, the nodes notice only a few seconds later.
    await adapter.readStream(this.#round, true).catch(() => {})
  }
}

/** The result of a stream handler: the bytes to send, and a function that stops their source. */
export interface StreamSource {
  output: ReadableStream<Uint8Array>
  kill(): void
}

/** Sends a source's output to the requester. Resolves when the stream has ended, for whatever reason. Never rejects. */
export async function sendStream(source: StreamSource, { write }: IncomingStream, clock: Clock): Promise<void> {
  const output = new BufferedOutput(source.output)
  try {
    let isWanted = true
    while (isWanted) {
      await Promise.race([output.waitForData(), sleep(clock, QUIET_MS)])
      if (!output.ended && !output.isFull) await sleep(clock, GATHER_MS)
      const data = output.take(SENT_AT_ONCE_BYTES).toString("base64")
      const ended = output.ended
      for (let taken = false; isWanted && !taken;) ({ wanted: isWanted, taken } = await write({ data, ended }))
      if (ended) break
    }
  } catch {
    // The leader is gone: the requester opens the stream again.
  }
  source.kill()
}

/** Reads a stream ahead into a buffer. When the buffer is full, the stream's source waits. */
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

  /** Whether the stream has ended and all its bytes were taken. */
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
