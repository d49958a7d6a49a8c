/**
 * Pieces of a snapshot that were sent through the log. They are in table `scratch` of every server until a restore
 * command uses them. There is one file at a time: the first piece of another file replaces it, so an abandoned restore
 * leaves nothing.
 */
import { DELETE_SLICE_KEYS, RESTORE_PIECE_MAX_BYTES, RESTORE_PIECES_MAX } from "../limits.ts"
import { counterKey } from "../tables/keys.ts"
import type { Table } from "../tables/tables.ts"
import { OvlError } from "../../base/errors.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import { storeBusy } from "../errors.ts"
import type { Scratch } from "../tables/backend.ts"
import { discardCommand, pieceCommand, restoreCommand, type ValidatedCommand } from "../state/commands.ts"
import type { SnapshotInfo, SnapshotScope } from "../store.ts"

/** The key of the row that has the id of the restore, and the number and size of its pieces. */
const HEAD_KEY = "head"
const PIECE_PREFIX = "piece/"
const PIECES_END = "piece0"

interface Head {
  id: string
  pieces: number
  bytes: number
}

export class RestoreChunks {
  constructor(private readonly table: Table) {}

  /** Returns the total size of the pieces of the restore with this id. */
  bytesOf(id: string): number {
    const head = this.#head()
    return head?.id === id ? head.bytes : 0
  }

  /**
   * Stores the next piece of a snapshot file; a repeated piece is accepted. Returns false if the piece does not fit,
   * because another file replaced this one or the file is too large. Yields like `drop`.
   */
  *add(id: string, offset: number, bytes: Uint8Array): Generator<void, boolean> {
    let head = this.#head()
    if (offset === 0 && head?.id !== id) {
      yield* this.drop()
      head = { id, pieces: 0, bytes: 0 }
    }
    if (head?.id !== id) return false
    const key = PIECE_PREFIX + counterKey(offset)
    if (offset !== head.bytes) return this.table.get(key)?.length === bytes.length
    if (head.pieces >= RESTORE_PIECES_MAX || bytes.length === 0) return false
    this.table.put(key, bytes)
    this.table.put(HEAD_KEY, encodeHead({ id, pieces: head.pieces + 1, bytes: offset + bytes.length }))
    return true
  }

  /** The pieces of the file, in order. */
  *read(): Generator<Uint8Array> {
    let from = PIECE_PREFIX
    for (;;) {
      const [row] = this.table.page(from, PIECES_END, 1)
      if (!row) return
      yield row.value
      from = `${row.key}\0`
    }
  }

  /** Deletes all pieces; yields after every DELETE_SLICE_KEYS. */
  *drop(): Generator<void, void> {
    this.table.delete(HEAD_KEY)
    for (;;) {
      const keys = this.table.pageKeys(PIECE_PREFIX, PIECES_END, DELETE_SLICE_KEYS)
      for (const key of keys) this.table.delete(key)
      if (keys.length < DELETE_SLICE_KEYS) return
      yield
    }
  }

  #head(): Head | null {
    const row = this.table.get(HEAD_KEY)
    return row ? (JSON.parse(new TextDecoder().decode(row)) as Head) : null
  }
}

function encodeHead(head: Head): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(head))
}

// Proposes a restore: sends the snapshot through the log in pieces, then the command that restores them.

interface RestoreProposal {
  /** The temporary storage that holds the validated snapshot file, which `info` describes. */
  scratch: Scratch
  info: SnapshotInfo
  scope: SnapshotScope
  /** Returns the time in whole milliseconds since the epoch. */
  now: () => number
  propose: (proposal: ValidatedCommand) => Promise<AppliedCommand>
  /** Proposes a command that may end sessions, and otherwise works like `propose`. */
  proposeEnd: (proposal: ValidatedCommand) => Promise<AppliedCommand>
}

/**
 * Resolves when the snapshot is restored. Rejects with `store_busy` if another restore has started, `snapshot_invalid`,
 * `snapshot_too_large` (too_large), and the errors of `propose`. Pieces that were sent are then deleted, at the latest
 * when the next restore starts.
 */
export async function proposeRestore(proposal: RestoreProposal): Promise<void> {
  const { scratch, info, scope, now, propose, proposeEnd } = proposal
  if (info.bytes > RESTORE_PIECE_MAX_BYTES * RESTORE_PIECES_MAX)
    throw new OvlError("snapshot_too_large", `cannot restore: a snapshot of ${info.bytes} bytes is too large`)
  const id = crypto.randomUUID()
  let sent = 0
  try {
    for (; sent < info.bytes; sent += RESTORE_PIECE_MAX_BYTES)
      checkOutcome(await propose(pieceCommand(id, sent, scratch.read(sent, RESTORE_PIECE_MAX_BYTES), now())))
    checkOutcome(await proposeEnd(restoreCommand(id, info, scope, now())))
  } catch (thrown) {
    // If the discard fails, the next restore deletes the pieces.
    if (sent > 0) await propose(discardCommand(id, now())).catch(() => {})
    throw thrown
  }
}

function checkOutcome({ outcome }: AppliedCommand): void {
  if (outcome.type === "pieces_lost") throw storeBusy("another restore has started")
  if (outcome.type === "snapshot_invalid") throw new OvlError("snapshot_invalid", outcome.why)
}
