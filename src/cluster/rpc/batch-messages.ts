/**
 * Batches of catalog changes as messages between nodes: a large batch is sent in several parts and put together again.
 */
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import { type FollowMessage, followMessageSchema } from "./schemas.ts"

/** Changes in one message: about 2 MB, far below FRAME_MAX_BYTES. */
const FOLLOW_MESSAGE_MAX_CHANGES = 4_096

const encoder = new TextEncoder()
const decoder = new TextDecoder()
const encoded = new WeakMap<ChangeBatch, Uint8Array[]>()

/** Subscribers with the same interest receive the same batch object, which is encoded once for all of them. */
export function batchMessages(batch: ChangeBatch): Uint8Array[] {
  const known = encoded.get(batch)
  if (known) return known
  const messages = [...parts(batch)].map((part) => encoder.encode(JSON.stringify(part)))
  encoded.set(batch, messages)
  return messages
}

function* parts(batch: ChangeBatch): Generator<FollowMessage> {
  const { revision, snapshot, changes, opening } = batch
  let start = 0
  do {
    const end = start + FOLLOW_MESSAGE_MAX_CHANGES
    const last = end >= changes.length
    yield { revision, snapshot, changes: changes.slice(start, end), last, ...(last && opening ? { opening } : {}) }
    start = end
  } while (start < changes.length)
}

/** Takes the messages in order and passes on whole batches only. */
export function batchAssembler(
  onBatch: (batch: ChangeBatch) => void,
  onInvalid: (why: string | undefined) => void,
): (message: unknown) => void {
  let changes: Change[] = []
  return (message) => {
    const part = followMessageSchema.safeParse(parseJson(message))
    if (!part.success) return onInvalid(part.error.issues[0]?.message)
    const { revision, snapshot, last, opening } = part.data
    const received = part.data.changes as Change[]
    changes = changes.length === 0 ? received : changes.concat(received)
    if (!last) return
    const batch: ChangeBatch = { revision, snapshot, changes, ...(opening ? { opening } : {}) }
    changes = []
    onBatch(batch)
  }
}

/** Null for anything but JSON in bytes, which the schema then refuses. */
function parseJson(message: unknown): unknown {
  try {
    return message instanceof Uint8Array ? JSON.parse(decoder.decode(message)) : null
  } catch {
    return null
  }
}
