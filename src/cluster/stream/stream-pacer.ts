/**
 * Limits what the streams to other nodes cost. Each revision would otherwise be a message to every node and an
 * acknowledgement from it. A revision visits only the streams that need it at once. The others pick it up later, merged
 * with the following ones: it has nothing for them, or only the records and liveness of other nodes. The order of
 * changes stays the same.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { HeldChanges } from "./held-changes.ts"
import { isOfNode, type LocatedBatch } from "./interest-filter.ts"
import { type Selector, StreamIndex } from "./stream-index.ts"

/** Pacing is off up to this many streams. */
export const UNPACED_STREAMS_MAX = 64
/** Interval at which the longest-waiting streams are flushed. */
export const PACER_TURN_MS = 40
export const STREAMS_PER_TURN = 10
/** A stream is flushed when it lacks this many changes. */
export const HELD_CHANGES_MAX = 1_024
/** Streams that get a message before other work runs. Thousands, and their answers, would outlast an election timeout. */
export const STREAMS_PER_SLICE = 256

/** A subscriber that has caught up. Its methods pass what it may see to `push`. */
export interface Receiver extends Selector {
  /** The last revision that it has pushed. */
  readonly revision: number
  receive(located: LocatedBatch): void
  /** Changes that every subscriber receives, of any number of revisions. */
  receiveHeld(batch: ChangeBatch): void
}

export interface PacedStream {
  /** Sends the batch, or holds it if it can wait. */
  push(batch: ChangeBatch): void
  /** Sends what is held. The receiver then gets the revisions that are published, until `stop`. */
  start(receiver: Receiver): void
  stop(): void
  close(): void
}

interface Stream {
  readonly nodeId: string
  readonly send: (batch: ChangeBatch) => void
  receiver: Receiver | null
  /** Revisions that it needs at once, and that wait for a slice. */
  queue: LocatedBatch[]
  held: ChangeBatch[]
}

export class StreamPacer {
  readonly #index = new StreamIndex<Stream>()
  readonly #held = new HeldChanges()
  /** The started streams. The one that was up to date longest ago comes first. */
  readonly #byAge = new Set<Stream>()
  /** Streams with a queue. */
  readonly #due = new Set<Stream>()
  readonly #turn: Timer
  readonly #slice: Timer
  #sentInSlice = 0
  #streams = 0

  constructor(clock: Clock) {
    this.#turn = new Timer(clock, () => this.#flushOldest())
    this.#slice = new Timer(clock, () => {
      this.#sentInSlice = 0
      this.#sendSlice()
    })
  }

  open(nodeId: string, send: (batch: ChangeBatch) => void): PacedStream {
    const stream: Stream = { nodeId, send, receiver: null, queue: [], held: [] }
    let isOpen = true
    this.#streams++
    return {
      push: (batch) => this.#push(stream, batch),
      start: (receiver) => {
        stream.receiver = receiver
        this.#index.add(stream, receiver)
        this.#byAge.add(stream)
        this.#sendHeld(stream)
      },
      stop: () => this.#stop(stream),
      close: () => {
        this.#stop(stream)
        stream.held = []
        if (isOpen) this.#streams--
        isOpen = false
      },
    }
  }

  /** Call with every revision, in order. */
  publish(located: LocatedBatch): void {
    this.#held.add(located.batch, located.isUrgentForAll ? [] : located.forAll)
    const concerned = this.#isPacing && !located.isUrgentForAll ? this.#index.concernedBy(located) : this.#byAge
    for (const stream of concerned) {
      stream.queue.push(located)
      this.#due.add(stream)
    }
    this.#sendSlice()
    this.#planTurn()
  }

  /** Sends what is held for a node. Call it before an answer to the node, which may name a revision to wait for. */
  flush(nodeId: string): void {
    for (const stream of this.#index.ofNode(nodeId)) this.#flush(stream)
  }

  get #isPacing(): boolean {
    return this.#streams > UNPACED_STREAMS_MAX
  }

  get #oldest(): Stream | undefined {
    return this.#byAge.values().next().value
  }

  #stop(stream: Stream): void {
    if (stream.receiver) this.#index.remove(stream, stream.receiver)
    stream.receiver = null
    stream.queue = []
    this.#byAge.delete(stream)
    this.#due.delete(stream)
  }

  #push(stream: Stream, batch: ChangeBatch): void {
    if (this.#isPacing && canWait(batch, stream.nodeId)) return void stream.held.push(batch)
    if (stream.held.some(({ changes }) => changes.length > 0)) this.#sendHeld(stream)
    stream.held = []
    stream.send(batch)
  }

  #sendHeld(stream: Stream): void {
    const { held } = stream
    const last = held.at(-1)
    if (last === undefined) return
    stream.held = []
    stream.send(held.length === 1 ? last : { ...last, changes: held.flatMap(({ changes }) => changes) })
  }

  #sendSlice(): void {
    while (!this.#isPacing || this.#sentInSlice < STREAMS_PER_SLICE) {
      const stream = this.#due.values().next().value ?? this.#overfull()
      if (stream === undefined) break
      this.#passQueue(stream)
      // A limited node holds the revisions of other tenants, which are empty for it.
      if (stream.held.length === 0 || stream.held.length >= HELD_CHANGES_MAX || stream === this.#overfull())
        this.#flush(stream)
      if (this.#isPacing) this.#sentInSlice++
    }
    if (this.#sentInSlice > 0) this.#slice.setUnlessPending(0)
  }

  /** The oldest stream, if it lacks HELD_CHANGES_MAX. */
  #overfull(): Stream | undefined {
    const oldest = this.#oldest
    return oldest && this.#held.countAfter(oldest.receiver!.revision) >= HELD_CHANGES_MAX ? oldest : undefined
  }

  /** The stream may stop during any step. */
  #passQueue(stream: Stream): void {
    this.#due.delete(stream)
    for (const located of stream.queue.splice(0)) {
      const before = stream.receiver && this.#held.between(stream.receiver.revision, located.batch.revision)
      if (before) stream.receiver?.receiveHeld(before)
      stream.receiver?.receive(located)
    }
  }

  #flush(stream: Stream): void {
    this.#passQueue(stream)
    const { receiver } = stream
    if (receiver && receiver.revision < this.#held.revision) receiver.receiveHeld(this.#held.after(receiver.revision))
    this.#sendHeld(stream)
    if (this.#byAge.delete(stream)) this.#byAge.add(stream)
  }

  #flushOldest(): void {
    for (const stream of this.#byAge.values().take(STREAMS_PER_TURN).toArray()) this.#flush(stream)
    this.#planTurn()
  }

  #planTurn(): void {
    const oldest = this.#oldest
    const sent = oldest?.receiver?.revision ?? this.#held.revision
    if (!oldest?.held.length) this.#held.dropUpTo(sent)
    if (sent < this.#held.revision || oldest?.held.length) this.#turn.setUnlessPending(PACER_TURN_MS)
  }
}

function canWait({ opening, changes }: ChangeBatch, nodeId: string): boolean {
  return opening === undefined && changes.every((change) => isOfNode(change) && change.id !== nodeId)
}
