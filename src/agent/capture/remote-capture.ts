/** The other nodes' part of a capture, as the node that asked sees it: reads their frames from the leader. */
import type { Clock } from "../../base/clock.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { CAPTURE_READ_WAIT_MS, type CapturePart } from "../../model/diagnostics/capture.ts"
import type { CaptureProcess } from "./capture-process.ts"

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
