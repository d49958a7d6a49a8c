/** The other nodes' part of a capture, as the node that asked sees it: reads their frames from the leader. */
import type { Clock } from "../../base/clock.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { CAPTURE_READ_WAIT_MS, type CapturePart } from "../../model/diagnostics/capture.ts"
import type { CaptureProcess } from "../capture/capture-process.ts"

/** Time for all nodes to begin: after a change of leader, the order comes with the next heartbeat. */
const START_MAX_MS = 6_000
/** Pause before the capture is opened again after a change of leader. */
const REOPEN_PAUSE_MS = 500

export interface RemoteCaptureOptions {
  cluster: Pick<Cluster, "openCapture" | "readCapture">
  asker: string
  /** Parts of the other nodes, by node id. */
  parts: ReadonlyMap<string, CapturePart>
  nameOf: (nodeId: string) => string
  clock: Clock
  random: Random
}

export class RemoteCapture {
  readonly #o: RemoteCaptureOptions
  #round = ""

  constructor(options: RemoteCaptureOptions) {
    this.#o = options
  }

  /** Errors: those of the cluster; capture_busy (unavailable). */
  async open(): Promise<void> {
    const { cluster, asker, parts, random } = this.#o
    this.#round = randomHex(random, 16)
    await cluster.openCapture({
      asker,
      round: this.#round,
      parts: [...parts].map(([nodeId, part]) => ({ nodeId, part })),
    })
  }

  /** Passes the frames on to the program until it has ended, then ends the capture on the other nodes. */
  async feed(process: CaptureProcess): Promise<void> {
    let isOver = false
    void process.ended.then(() => {
      isOver = true
    })
    const endAll = () => Promise.all([...this.#o.parts.keys()].map((id) => this.#sendEnd(process, id)))
    const heard = new Set<string>()
    const cancel = this.#o.clock.after(START_MAX_MS, () => {
      for (const id of this.#o.parts.keys()) if (!heard.has(id)) void this.#sendEnd(process, id)
    })
    while (!isOver) {
      try {
        for (const { nodeId, data, ended } of await this.#read(false)) {
          heard.add(nodeId)
          if (data !== "") await process.send({ node: this.#o.nameOf(nodeId), data })
          if (ended) await this.#sendEnd(process, nodeId)
        }
      } catch {
        await endAll()
        await this.#pause()
        if (!isOver) await this.open().catch(() => {})
      }
    }
    cancel()
    // Without this call, the nodes notice it a few seconds later.
    await this.#read(true).catch(() => {})
  }

  #sendEnd(process: CaptureProcess, nodeId: string): Promise<void> {
    return process.send({ node: this.#o.nameOf(nodeId), ended: true })
  }

  async #read(last: boolean) {
    const { cluster, asker } = this.#o
    const { chunks } = await cluster.readCapture({ asker, round: this.#round, waitMs: CAPTURE_READ_WAIT_MS / 4, last })
    return chunks
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#o.clock.after(REOPEN_PAUSE_MS, resolve))
  }
}

/** This node's part of a capture that another node asked for: sends its frames to the leader. */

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
