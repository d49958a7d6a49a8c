/**
 * The room on this server's disk, less what the entries in its log will take when they are applied. A measurement takes
 * system calls, so it is repeated only after some time or growth, or while the disk is nearly full.
 */
import type { Clock } from "../../base/clock.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import type { Backend } from "../tables/backend.ts"
import type { WriteBatch } from "./raft-disk.ts"

const MEASURE_AFTER_MS = 1_000
/** After the tables have grown by this much, free space is measured again and the reserved space is reallocated. */
const MEASURE_AFTER_BYTES = 4_194_304
/** Below this much room for keys, every estimate is measured, because it may decide whether a write is refused. */
const NEAR_END_BYTES = 33_554_432
/** This long after a write of entries found no space, writing is tried again, whatever the estimate says. */
const RETRY_AFTER_MS = 60_000
/** The disk space that a command's rows take in addition to its keys and values. */
const ROW_OVERHEAD_BYTES = 256

/** The disk space for a command of this size, which is stored in the log and in the state. */
function spaceFor(commandBytes: number): number {
  return 2 * commandBytes + ROW_OVERHEAD_BYTES
}

function spaceOfEntries(entries: WriteBatch["entries"]): number {
  return entries.reduce((sum, { data }) => sum + spaceFor(data.length), 0)
}

/**
 * Returns the disk space for a proposed command. A restore needs the size of the backup, because it copies the uploaded
 * pieces that the state already holds.
 */
export function spaceOf({ command, bytes }: ValidatedCommand): number {
  return command.type === "restore" ? command.info.bytes : spaceFor(bytes)
}

export class RoomEstimate {
  #measured: DiskRoom
  #measuredAt: number
  /** The batches with entries whose effects are not in the tables, oldest first, and the sum of their space. */
  #unapplied: { lastIndex: number; bytes: number }[] = []
  #unappliedBytes = 0
  /** The disk space taken by the log entries that were applied to the tables since free space was last measured. */
  #grownBytes = 0
  /** How many batches with entries have failed in a row for lack of space, and the time of the last failure. */
  #failures = 0
  #failedAt = 0

  constructor(
    private readonly backend: Pick<Backend, "measureRoom">,
    private readonly clock: Clock,
  ) {
    this.#measured = backend.measureRoom()
    this.#measuredAt = clock.monotonic()
  }

  get(): DiskRoom {
    const isOld = this.clock.monotonic() - this.#measuredAt >= MEASURE_AFTER_MS
    const isNearEnd = this.#measured.keyBytes - this.#unappliedBytes - this.#grownBytes < NEAR_END_BYTES
    if (isOld || isNearEnd) this.#measure()
    const { keyBytes, recordBytes, isCrowded } = this.#measured
    const taken = this.#unappliedBytes + this.#grownBytes
    return { keyBytes: Math.max(0, keyBytes - taken), recordBytes: Math.max(0, recordBytes - taken), isCrowded }
  }

  /**
   * Whether writes of entries have found no space twice in a row, and `entries` would not fit either. One failure is
   * not enough, because the first failure releases reserved space.
   */
  cannotStore(entries: WriteBatch["entries"]): boolean {
    if (this.#failures < 2 || this.clock.monotonic() - this.#failedAt >= RETRY_AFTER_MS) return false
    return entries.some(({ data }) => data.length > 0) && this.get().recordBytes < spaceOfEntries(entries)
  }

  /** Records that a batch has found no disk space, and measures the space again. */
  failed({ entries }: WriteBatch): void {
    this.#measure()
    if (entries.length === 0) return
    this.#failures++
    this.#failedAt = this.#measuredAt
  }

  /** Updates the estimate after a batch has become durable. */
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
    this.#measured = this.backend.measureRoom()
    this.#measuredAt = this.clock.monotonic()
    this.#grownBytes = 0
  }

  #recordApplied(index: number): void {
    this.#unapplied = this.#unapplied.filter(({ lastIndex }) => lastIndex > index)
    const left = this.#unapplied.reduce((sum, { bytes }) => sum + bytes, 0)
    this.#grownBytes += this.#unappliedBytes - left
    this.#unappliedBytes = left
  }
}
