/**
 * Limits what the streams of a large cluster cost. Each revision would otherwise be a message to every node and an
 * acknowledgement from it. A batch that no caller waits for is held and merged with the following ones: a batch without
 * changes, or with only the records and liveness of other nodes. The order of changes stays the same.
 */
import type { Clock } from "../../base/clock.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"

/** Pacing is off up to this many streams. */
export const UNPACED_STREAMS_MAX = 64
/** Interval at which the longest-waiting streams are flushed. */
export const PACER_TURN_MS = 40
export const STREAMS_PER_TURN = 10
/** A stream is flushed when it holds this many changes. */
export const HELD_CHANGES_MAX = 1_024

export interface PacedStream {
  push(batch: ChangeBatch): void
  close(): void
}

interface Stream {
  readonly nodeId: string
  readonly send: (batch: ChangeBatch) => void
  /** The revision that a new subscriber waits for; infinite once it was sent. */
  head: number
  held: ChangeBatch | null
}

export class StreamPacer {
  readonly #clock: Clock
  readonly #streamsOf = new Map<string, Set<Stream>>()
  /** Streams that hold a batch, the oldest first. */
  readonly #holding = new Set<Stream>()
  #streams = 0
  #isTurnScheduled = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  open(nodeId: string, send: (batch: ChangeBatch) => void): PacedStream {
    const stream: Stream = { nodeId, send, head: 0, held: null }
    const ofNode = this.#streamsOf.get(nodeId) ?? new Set()
    this.#streamsOf.set(nodeId, ofNode.add(stream))
    this.#streams++
    return {
      push: (batch) => this.#push(stream, batch),
      close: () => {
        if (!ofNode.delete(stream)) return
        if (ofNode.size === 0) this.#streamsOf.delete(nodeId)
        this.#holding.delete(stream)
        this.#streams--
      },
    }
  }

  /** Sends what is held for a node. Call it before an answer to the node, which may name a revision to wait for. */
  flush(nodeId: string): void {
    for (const stream of this.#streamsOf.get(nodeId) ?? []) this.#sendHeld(stream)
  }

  #push(stream: Stream, batch: ChangeBatch): void {
    if (batch.opening) stream.head = batch.opening.head
    const isHead = batch.revision >= stream.head
    if (isHead) stream.head = Number.POSITIVE_INFINITY
    if (this.#streams > UNPACED_STREAMS_MAX && !isHead && canWait(batch, stream.nodeId))
      return this.#hold(stream, batch)
    const held = this.#takeHeld(stream)
    if (held && held.changes.length > 0) stream.send(held)
    stream.send(batch)
  }

  #hold(stream: Stream, { revision, position, changes }: ChangeBatch): void {
    if (stream.held === null) {
      stream.held = { revision, snapshot: false, changes: [] }
      this.#holding.add(stream)
      this.#scheduleTurn()
    }
    stream.held.revision = revision
    if (position) stream.held.position = position
    for (const change of changes) stream.held.changes.push(change)
    if (stream.held.changes.length >= HELD_CHANGES_MAX) this.#sendHeld(stream)
  }

  #sendHeld(stream: Stream): void {
    const held = this.#takeHeld(stream)
    if (held) stream.send(held)
  }

  #takeHeld(stream: Stream): ChangeBatch | null {
    const { held } = stream
    stream.held = null
    this.#holding.delete(stream)
    return held
  }

  #scheduleTurn(): void {
    if (this.#isTurnScheduled || this.#holding.size === 0) return
    this.#isTurnScheduled = true
    this.#clock.after(PACER_TURN_MS, () => {
      this.#isTurnScheduled = false
      for (const stream of this.#holding.values().take(STREAMS_PER_TURN)) this.#sendHeld(stream)
      this.#scheduleTurn()
    })
  }
}

function canWait({ opening, changes }: ChangeBatch, nodeId: string): boolean {
  const isOfOtherNode = ({ type, id }: Change) => (type === "node" || type === "alive") && id !== nodeId
  return opening === undefined && changes.every(isOfOtherNode)
}
