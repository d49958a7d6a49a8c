/**
 * Passes the streams of captures between nodes that cannot call each other. Each node fetches its request and sends its
 * frames to the leader, from which the requester reads them. After a change of leader, the requester opens it again.
 */
import { type Clock, waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { StreamChunk } from "../../model/diagnostics/requests.ts"
import type { RoundHeader } from "./rounds.ts"

/** Captures of several nodes at the same time. */
export const RELAYED_CAPTURES_MAX = 16
/** Frames of one capture that wait to be read, in base64. Further ones wait at their nodes. */
const WAITING_MAX_CHARACTERS = 8_388_608
/** A capture that is not read for this time has ended. */
const READER_LOST_MS = 3_000
/** How long a node waits for space before it asks again. */
const SPACE_WAIT_MS = 400

interface Relayed<Request> {
  requester: string
  /** By node; the requests of nodes that have not sent anything. */
  pending: Map<string, Request>
  members: ReadonlySet<string>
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
  /** Ends the stream. */
  last: boolean
}

export class StreamRelay<Request> {
  readonly #clock: Clock
  readonly #captures = new Map<string, Relayed<Request>>()
  readonly #shares = new Shares(RELAYED_CAPTURES_MAX)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Errors: `capture_busy` (unavailable). */
  open({ asker: requester, round, share = ADMINISTRATORS }: RoundHeader, requests: ReadonlyMap<string, Request>): void {
    if (this.#captures.has(round) || !this.#shares.admits(share)) throw captureBusy()
    const release = this.#shares.take(share)
    const pending = new Map(requests)
    const empty = { chunks: [], characters: 0, changed: Promise.withResolvers<void>(), cancelExpiry: () => {} }
    this.#captures.set(round, { requester, pending, members: new Set(pending.keys()), release, ...empty })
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
    if (capture.chunks.length === 0) await waitAtMost(this.#clock, waitMs, capture.changed.promise)
    const { chunks } = capture
    capture.chunks = []
    capture.characters = 0
    signalChange(capture)
    this.#expectReader(round)
    return { chunks }
  }

  /** `wanted` false: the capture has ended. `taken` false: there was no space, the node sends the same again. */
  async send(round: string, { nodeId, data, ended }: StreamChunk): Promise<{ wanted: boolean; taken: boolean }> {
    const capture = this.#captures.get(round)
    if (!capture?.members.has(nodeId)) return { wanted: false, taken: false }
    capture.pending.delete(nodeId)
    if (capture.characters + data.length > WAITING_MAX_CHARACTERS)
      await waitAtMost(this.#clock, SPACE_WAIT_MS, capture.changed.promise)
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
    if (capture) capture.cancelExpiry = this.#clock.after(READER_LOST_MS, () => this.#end(round))
  }
}

function signalChange(capture: Relayed<unknown>): void {
  capture.changed.resolve()
  capture.changed = Promise.withResolvers<void>()
}

function captureBusy(): OvlError {
  return new OvlError("capture_busy", `capture: ${RELAYED_CAPTURES_MAX} captures of several nodes are running`, {
    hint: "end one of them, or try again later",
  })
}

function captureLost(): OvlError {
  return new OvlError("capture_lost", "capture: the leader does not know it", { hint: "start it again" })
}
