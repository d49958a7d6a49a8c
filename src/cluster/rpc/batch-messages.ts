/**
 * Encodes batches of changes to the cluster state as messages between nodes. A large batch is sent in several parts,
 * which the receiver puts together again.
 */
import type { Clock } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import { packChanges, unpackRun } from "../stream/short-ids.ts"
import { type FollowMessage, followMessageSchema } from "./schemas.ts"

/** The limit on changes in one message. Such a message has about 0.5 MB, far below FRAME_MAX_BYTES. */
export const FOLLOW_MESSAGE_MAX_CHANGES = 1_024

const encoder = new TextEncoder()
const decoder = new TextDecoder()
/**
 * Caches the encoded messages of each batch of changes. Subscribers with the same interest receive the same batch
 * object, and so share its messages.
 */
const encoded = new WeakMap<ChangeBatch, Uint8Array[]>()

/**
 * Sends the batches of one subscriber in order. A large batch is encoded one part in each turn of the event loop: the
 * subscriber decodes a part meanwhile, and the server answers other calls.
 */
export class BatchSender {
  /** The batches that wait to be sent. The queue is empty except while a large batch is being sent. */
  readonly #queue: { batch: ChangeBatch; partsSent: number; onSent: () => void }[] = []

  constructor(
    private readonly clock: Clock,
    private readonly send: (message: Uint8Array) => void,
  ) {}

  push(batch: ChangeBatch, onSent: () => void): void {
    if (this.#queue.push({ batch, partsSent: 0, onSent }) === 1) this.#sendSome()
  }

  /** Drops the batches of changes that are not completely sent yet. */
  close(): void {
    this.#queue.length = 0
  }

  #sendSome(): void {
    for (let first = this.#queue[0]; first !== undefined; first = this.#queue[0]) {
      const { batch, onSent } = first
      const index = first.partsSent++
      const isLast = isLastPart(batch, index)
      // The timer for the batch's next message is set before this message is encoded, so that the timer's minimum delay
      // passes during the encoding.
      if (!isLast) this.clock.after(0, () => this.#sendSome())
      this.send(encodedPart(batch, index))
      if (!isLast) return
      this.#queue.shift()
      onSent()
    }
  }
}

function isLastPart({ changes }: ChangeBatch, index: number): boolean {
  return (index + 1) * FOLLOW_MESSAGE_MAX_CHANGES >= changes.length
}

function encodedPart(batch: ChangeBatch, index: number): Uint8Array {
  const parts = encoded.getOrInsert(batch, [])
  parts[index] ??= encoder.encode(JSON.stringify(partOf(batch, index)))
  return parts[index]
}

function partOf(batch: ChangeBatch, index: number): FollowMessage {
  const { revision, snapshot, opening, position } = batch
  const part = batch.changes.slice(index * FOLLOW_MESSAGE_MAX_CHANGES, (index + 1) * FOLLOW_MESSAGE_MAX_CHANGES)
  const changes = packChanges(part)
  const last = isLastPart(batch, index)
  return { revision, snapshot, changes, last, ...(last && { opening, position }) }
}

/** Returns a function that takes the messages in order, and calls `onBatch` for each complete batch. */
export function batchAssembler(
  onBatch: (batch: ChangeBatch) => void,
  onInvalid: (why: string | undefined) => void,
): (message: unknown) => void {
  let changes: Change[] = []
  return (message) => {
    const part = followMessageSchema.safeParse(parseJson(message))
    if (!part.success) return onInvalid(part.error.issues[0]?.message)
    const { revision, snapshot, last, opening, position } = part.data
    for (const change of part.data.changes)
      if (typeof change === "string") unpackRun(change, changes)
      else changes.push(change as Change)
    if (!last) return
    const batch: ChangeBatch = {
      revision,
      snapshot,
      changes,
      ...(opening && { opening }),
      ...(position && { position }),
    }
    changes = []
    onBatch(batch)
  }
}

/** Parses a message as JSON. Returns null for anything but JSON in bytes, and the schema then refuses the null. */
function parseJson(message: unknown): unknown {
  return tryOr(null, () => (message instanceof Uint8Array ? JSON.parse(decoder.decode(message)) : null))
}
