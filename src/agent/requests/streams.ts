/** The two ends of a stream between nodes. A slow reader holds up the leader, and the leader the sources. */
import { type Clock, sleep } from "../../base/clock.ts"
import { randomHex } from "../../base/random.ts"
import type { IncomingStream, RequestAdapter } from "../../cluster/requests/adapter.ts"
import type { StreamChunk, StreamName, StreamParams } from "../../model/diagnostics/requests.ts"
import type { AgentContext } from "../components.ts"

/** Time for all nodes to begin: after a change of leader, the request comes with the next heartbeat. */
const START_MAX_MS = 6_000
/** Pause before the stream is opened again after a change of leader. */
const REOPEN_PAUSE_MS = 500
/** Bytes are sent together for this time, or when there are enough of them. */
const GATHER_MS = 20
const SENT_AT_ONCE_BYTES = 2_097_152
/** Without bytes, the node asks this often whether the stream is still wanted. */
const QUIET_MS = 400

interface StreamReaderOptions extends Pick<AgentContext, "clock" | "random"> {
  wire: RequestAdapter
  nodeIds: readonly string[]
  params: StreamParams<StreamName>
  share: string | undefined
}

/** The requester's end. */
export class StreamReader {
  readonly #o: StreamReaderOptions
  #round = ""

  constructor(options: StreamReaderOptions) {
    this.#o = options
  }

  /** Errors: those of the cluster; capture_busy (unavailable). */
  open(): Promise<void> {
    const { wire, nodeIds, params, share, random } = this.#o
    this.#round = randomHex(random, 16)
    return wire.openStream(nodeIds, this.#round, params, share)
  }

  /**
   * Passes the chunks on until `over` resolves, then ends the stream on the other nodes. A node that does not begin in
   * time counts as ended. After a change of leader all streams end and begin again.
   */
  async pipe(onChunk: (chunk: StreamChunk) => Promise<void>, over: Promise<unknown>): Promise<void> {
    const { wire, nodeIds, clock } = this.#o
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
        for (const chunk of await wire.readStream(this.#round, false)) {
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
    // Without this call, the nodes notice it a few seconds later.
    await wire.readStream(this.#round, true).catch(() => {})
  }
}

/** What a handler answers a request for a stream with. */
export interface StreamSource {
  output: ReadableStream<Uint8Array>
  kill(): void
}

/** The source's end. Resolves when the stream has ended, for whatever reason. Never rejects. */
export async function sendStream(source: StreamSource, { write }: IncomingStream, clock: Clock): Promise<void> {
  const output = new BufferedOutput(source.output)
  try {
    let isWanted = true
    while (isWanted) {
      await Promise.race([output.waitForData(), sleep(clock, QUIET_MS)])
      if (!output.ended && !output.isFull) await sleep(clock, GATHER_MS)
      const data = output.take(SENT_AT_ONCE_BYTES).toString("base64")
      const ended = output.ended
      for (let taken = false; isWanted && !taken; ) ({ wanted: isWanted, taken } = await write({ data, ended }))
      if (ended) break
    }
  } catch {
    // The leader is gone: the requester opens the stream again.
  }
  source.kill()
}

/** Reads a stream ahead, up to a limit; then its source waits. */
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
