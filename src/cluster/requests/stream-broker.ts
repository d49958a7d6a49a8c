/**
 * Passes the streams of captures between nodes that cannot call each other. Each node fetches its request and sends its
 * frames to the leader, from which the requester reads them. After a change of leader, the requester opens the capture
 * again.
 */
import { type Clock, waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { StreamChunk } from "../../model/diagnostics/requests.ts"
import type { RoundHeader } from "./rounds.ts"

/** The limit on concurrent captures that span several nodes. */
export const BROKERED_CAPTURES_MAX = 16
/** The limit on one capture's unread frames at the leader, in base64 characters. Further frames wait at their nodes. */
const WAITING_MAX_CHARACTERS = 8_388_608
/** A capture that is not read for this time has ended. */
const READER_LOST_MS = 3_000
/** How long `send` waits for buffer space before it tells the node to send the frames again. */
const SPACE_WAIT_MS = 400

interface BrokeredCapture<Request> {
  requester: string
  /** The requests of the nodes that have not sent anything yet, by node id. */
  pending: Map<string, Request>
  nodeIds: ReadonlySet<string>
  chunks: StreamChunk[]
  characters: number
  /** Wakes the reader, and the nodes that wait for space. */
  changed: PromiseWithResolvers<void>
  cancelExpiry: () => void
  release: () => void
}

interface Reading {
  requester: string
  round: string
  waitMs: number
  /** If true, the read ends the stream. */
  last: boolean
}

export class StreamBroker<Request> {
  readonly #captures = new Map<string, BrokeredCapture<Request>>()
  readonly #shares = new Shares(BROKERED_CAPTURES_MAX)

  constructor(private readonly clock: Clock) {}

  /** Registers a capture, with the request for each of its nodes. Errors: `capture_busy` (unavailable). */
  open({ asker: requester, round, share = ADMINISTRATORS }: RoundHeader, requests: ReadonlyMap<string, Request>): void {
    if (this.#captures.has(round) || !this.#shares.admits(share)) throw captureBusy()
    const release = this.#shares.take(share)
    const pending = new Map(requests)
    const empty = { chunks: [], characters: 0, changed: Promise.withResolvers<void>(), cancelExpiry: () => {} }
    this.#captures.set(round, { requester, pending, nodeIds: new Set(pending.keys()), release, ...empty })
    this.#expectReader(round)
  }

  /** Waits up to `waitMs` for frames. Errors: `capture_lost` (unavailable) if this server does not know the capture. */
  async read({ requester, round, waitMs, last }: Reading): Promise<{ chunks: StreamChunk[] }> {
    const capture = this.#captures.get(round)
    if (capture?.requester !== requester) throw captureLost()
    if (last) {
      this.#end(round)
      return { chunks: [] }
    }
    capture.cancelExpiry()
    if (capture.chunks.length === 0) await waitAtMost(this.clock, waitMs, capture.changed.promise)
    const { chunks } = capture
    capture.chunks = []
    capture.characters = 0
    signalChange(capture)
    this.#expectReader(round)
    return { chunks }
  }

  /**
   * Buffers a node's frames for the reader. If `wanted` is false, the capture has ended. If `taken` is false, there was
   * no space, and the node must send the same chunk again.
   */
  async send(round: string, { nodeId, data, ended }: StreamChunk): Promise<{ wanted: boolean; taken: boolean }> {
    const capture = this.#captures.get(round)
    if (!capture?.nodeIds.has(nodeId)) return { wanted: false, taken: false }
    capture.pending.delete(nodeId)
    if (capture.characters + data.length > WAITING_MAX_CHARACTERS)
      await waitAtMost(this.clock, SPACE_WAIT_MS, capture.changed.promise)
    const taken = capture.characters + data.length <= WAITING_MAX_CHARACTERS
    if (taken && (data !== "" || ended)) {
      capture.chunks.push({ nodeId, data, ended })
      capture.characters += data.length
      signalChange(capture)
    }
    return { wanted: this.#captures.has(round), taken }
  }

  pendingFor(nodeId: string): Request[] {
    return [...this.#captures.values()].flatMap(({ pending }) => pending.get(nodeId) ?? [])
  }

  close(): void {
    for (const round of [...this.#captures.keys()]) this.#end(round)
  }

  #end(round: string): void {
    const capture = this.#captures.get(round)
    if (!capture) return
    capture.cancelExpiry()
    capture.release()
    this.#captures.delete(round)
    capture.changed.resolve()
  }

  #expectReader(round: string): void {
    const capture = this.#captures.get(round)
    if (capture) capture.cancelExpiry = this.clock.after(READER_LOST_MS, () => this.#end(round))
  }
}

function signalChange(capture: BrokeredCapture<unknown>): void {
  capture.changed.resolve()
  capture.changed = Promise.withResolvers<void>()
}

function captureBusy(): OvlError {
  return new OvlError("capture_busy", `capture: ${BROKERED_CAPTURES_MAX} captures of several nodes are running`, {
    hint: "stop one of them, or try again later",
  })
}

function captureLost(): OvlError {
  return new OvlError("capture_lost", "capture: the leader does not know it", { hint: "start it again" })
}
