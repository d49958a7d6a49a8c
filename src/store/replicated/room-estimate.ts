/**
 * The room on this server's disk, less what the entries in its log will take when they are applied. A measurement takes
 * system calls, so it is repeated only after some time or growth.
 */
import type { Clock } from "../../base/clock.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import type { Backend } from "../tables/backend.ts"
import type { WriteBatch } from "./raft-disk.ts"

const MEASURE_AFTER_MS = 1_000
/** The growth after which the room is measured, and the reserve is allocated again. */
const MEASURE_AFTER_BYTES = 4_194_304
/** With less room for keys, every change of the tables is measured, also one that frees pages. */
const NEAR_END_BYTES = 33_554_432
/** Entries are tried again after this time, whatever the estimate says. */
const RETRY_AFTER_MS = 60_000
/** What the rows of a command take besides its keys and values. */
const ROW_OVERHEAD_BYTES = 256

/** The disk space for a command of this size, which is stored in the log and in the state. */
function spaceFor(commandBytes: number): number {
  return 2 * commandBytes + ROW_OVERHEAD_BYTES
}

function spaceOfEntries(entries: WriteBatch["entries"]): number {
  return entries.reduce((sum, { data }) => sum + spaceFor(data.length), 0)
}

/** The disk space for a proposed command. A restore copies the pieces that are in the state already. */
export function spaceOf({ command, bytes }: ValidatedCommand): number {
  return command.type === "restore" ? command.info.bytes : spaceFor(bytes)
}

export class RoomEstimate {
  readonly #backend: Pick<Backend, "measureRoom">
  readonly #clock: Clock
  #measured: DiskRoom
  #measuredAt: number
  /** The batches with entries whose effects are not in the tables, oldest first, and the sum of their space. */
  #unapplied: { lastIndex: number; bytes: number }[] = []
  #unappliedBytes = 0
  /** The space for the entries that were applied to the tables after the measurement. */
  #grownBytes = 0
  /** How many batches with entries have failed in a row, and when the last did. */
  #failures = 0
  #failedAt = 0

  constructor(backend: Pick<Backend, "measureRoom">, clock: Clock) {
    this.#backend = backend
    this.#clock = clock
    this.#measured = backend.measureRoom()
    this.#measuredAt = clock.monotonic()
  }

  get(): DiskRoom {
    const isOld = this.#clock.monotonic() - this.#measuredAt >= MEASURE_AFTER_MS
    if (isOld || this.#measured.recordBytes === 0) this.#measure()
    const { keyBytes, recordBytes, isCrowded } = this.#measured
    const taken = this.#unappliedBytes + this.#grownBytes
    return { keyBytes: Math.max(0, keyBytes - taken), recordBytes: Math.max(0, recordBytes - taken), isCrowded }
  }

  /** Whether entries have found no space twice in a row, and these would not either. The first failure frees some. */
  cannotStore(entries: WriteBatch["entries"]): boolean {
    if (this.#failures < 2 || this.#clock.monotonic() - this.#failedAt >= RETRY_AFTER_MS) return false
    return entries.some(({ data }) => data.length > 0) && this.get().recordBytes < spaceOfEntries(entries)
  }

  /** Call when a batch has found no space. */
  failed({ entries }: WriteBatch): void {
    this.#measure()
    if (entries.length === 0) return
    this.#failures++
    this.#failedAt = this.#measuredAt
  }

  /** Call when a batch is durable. */
  written({ entries, applied, compactTo }: WriteBatch): void {
    if (entries.length > 0) {
      this.#failures = 0
      const bytes = spaceOfEntries(entries)
      this.#unapplied.push({ lastIndex: entries.at(-1)!.index, bytes })
      this.#unappliedBytes += bytes
    }
    if (!applied && compactTo === 0) return
    if (applied) this.#recordApplied(applied.index)
    if (this.#measured.keyBytes < NEAR_END_BYTES || this.#grownBytes >= MEASURE_AFTER_BYTES) this.#measure()
  }

  #measure(): void {
    this.#measured = this.#backend.measureRoom()
    this.#measuredAt = this.#clock.monotonic()
    this.#grownBytes = 0
  }

  #recordApplied(index: number): void {
    this.#unapplied = this.#unapplied.filter(({ lastIndex }) => lastIndex > index)
    const left = this.#unapplied.reduce((sum, { bytes }) => sum + bytes, 0)
    this.#grownBytes += this.#unappliedBytes - left
    this.#unappliedBytes = left
  }
}
