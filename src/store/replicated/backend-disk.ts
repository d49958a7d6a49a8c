/**
 * `RaftDisk` over a backend: each batch is one commit, or, if it only adds a few entries, one record of the write-ahead
 * log. The position and size of the log, and its latest entries, are kept in memory as of the last completed batch;
 * older entries are read from the table and verified.
 */
import { assert } from "../../base/assert.ts"
import type { Clock } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { Entry, EntryId } from "../../raft/types.ts"
import { WRITE_AHEAD_BYTES } from "../limits.ts"
import type { Backend, FileCheck, PinnedTables } from "../tables/backend.ts"
import type { CommitTables, ReadTables, Table } from "../tables/tables.ts"
import { LogTail } from "./log-tail.ts"
import { type DurableRaft, type IndexesByServer, NO_MEMBERS, type RaftDisk, type WriteBatch } from "./raft-disk.ts"
import {
  ACKNOWLEDGED_KEY,
  decodeAcknowledged,
  decodeLogRow,
  decodeMembers,
  decodeNumbers,
  encodeAcknowledged,
  encodeLogRow,
  encodeMembers,
  encodeNumbers,
  logKey,
  MEMBERS_KEY,
  NO_CYCLE,
  type Numbers,
  NUMBERS_KEY,
} from "./raft-rows.ts"
import { RoomEstimate } from "./room-estimate.ts"
import { WriteAheadLog } from "./write-ahead-log.ts"
import { writeBatch } from "./write-batches.ts"

/** A batch counts as small only if its entries have at most this total size. */
const SMALL_BATCH_MAX_BYTES = 65_536

const NO_ENTRY: EntryId = { term: 0, index: 0 }
const NEVER_STARTED: Numbers = {
  persistent: { term: 0, votedFor: 0, commitIndex: 0 },
  applied: NO_ENTRY,
  base: NO_ENTRY,
  lastIndex: 0,
  logBytes: 0,
  cycle: NO_CYCLE,
}

export class BackendDisk implements RaftDisk {
  readonly #tail = new LogTail()
  readonly #writeAhead: WriteAheadLog
  readonly #room: RoomEstimate
  /** Whether the write-ahead file is used. False if the disk had no space for it at the start, and after `close`. */
  #usesWriteAhead: boolean
  /** The error of a failed write whose data may or may not have reached the disk. */
  #failure: OvlError | null = null
  #numbers: Numbers
  #members = NO_MEMBERS
  #acknowledged: IndexesByServer = new Map()
  /** Batches written since the start, and their total duration. */
  commits = 0
  totalCommitMs = 0
  #isWriting = false
  #whenIdle: (() => void)[] = []
  /** Called after each write, once the write's `done` callback has returned. */
  afterWrite: () => void = () => {}
  /** Whether a small batch is written before `write` returns, as the opening of a store and simulations need. */
  mayBlock = true

  /** Loads the Raft state and the write-ahead log. Throws `data_corrupt`, `log_too_new` and `store_failed`. */
  constructor(
    private readonly backend: Backend,
    private readonly clock: Clock,
  ) {
    const { raft } = backend.tables
    const numbers = raft.get(NUMBERS_KEY)
    this.#writeAhead = new WriteAheadLog(backend.writeAhead)
    this.#numbers = this.#writeAhead.recover(numbers ? decodeNumbers(numbers) : NEVER_STARTED)
    const members = raft.get(MEMBERS_KEY)
    if (members) this.#members = decodeMembers(members)
    const acknowledged = raft.get(ACKNOWLEDGED_KEY)
    if (acknowledged) this.#acknowledged = decodeAcknowledged(acknowledged)
    // Reading the last entry throws now if it is missing or damaged. Other entries are verified when they are read.
    if (this.logEntries > 0) this.entry(this.lastIndex())
    this.#usesWriteAhead = this.#numbers.cycle !== NO_CYCLE || backend.writeAhead.allocate(WRITE_AHEAD_BYTES)
    this.#room = new RoomEstimate(backend, clock)
  }

  /**
   * Call once before the first write. After a crash, copies the write-ahead log into the tables. Throws `store_failed`.
   */
  start(log: Log): void {
    const { path } = this.backend.writeAhead
    if (!this.#usesWriteAhead)
      log.warn("no space for the write-ahead file: writes are slower until a restart", { path })
    if (this.#numbers.cycle === NO_CYCLE) return
    const { rows, hadTornTail } = this.#writeAhead
    log.info("write-ahead file recovered", { path, entries: rows.size, droppedTornRecord: hadTornTail })
    // Commit the recovered entries at once: after a failed flush the page cache may show a record that the disk lacks.
    // On a full disk the entries have to wait for a later commit.
    this.write(writeBatch({}), (error) => {
      if (error && error.code !== "store_full") throw error
    })
  }

  /**
   * Copies the write-ahead log into the tables, which returns them to data format 1, and empties its file. Resolves
   * with the reason if that was not possible; the next start then recovers as after a crash.
   */
  async close(): Promise<OvlError | null> {
    await this.idle()
    this.#usesWriteAhead = false
    const commit = (): Promise<OvlError | null> => new Promise((resolve) => this.write(writeBatch({}), resolve))
    let error = this.#failure
    if (!error && this.#numbers.cycle !== NO_CYCLE) error = await commit()
    // Try the commit once more, because the first failure has released the disk's reserved space.
    if (error?.code === "store_full") error = await commit()
    // Keep the write-ahead records if the data file was replaced: the new data file may need them.
    if (!error && !this.replacedError()) this.backend.writeAhead.empty()
    return error
  }

  get tables(): ReadTables {
    return this.backend.tables
  }

  pin(): PinnedTables {
    return this.backend.pin()
  }

  fullDiskError(): OvlError | null {
    return this.backend.fullDiskError()
  }

  room(): DiskRoom {
    return this.#room.get()
  }

  cannotStore(entries: readonly Entry[]): boolean {
    return this.#room.cannotStore(entries)
  }

  replacedError(check?: FileCheck): OvlError | null {
    return this.backend.replacedError(check)
  }

  get hasStaleRows(): boolean {
    return this.backend.hasStaleRows
  }

  load(): DurableRaft {
    const { persistent, applied } = this.#numbers
    return { persistent, applied, members: this.#members, acknowledged: this.#acknowledged }
  }

  get logEntries(): number {
    return this.#numbers.lastIndex - this.#numbers.base.index
  }

  get logBytes(): number {
    return this.#numbers.logBytes
  }

  firstIndex(): number {
    return this.#numbers.base.index + 1
  }

  lastIndex(): number {
    return this.#numbers.lastIndex
  }

  term(index: number): number | undefined {
    const { base, lastIndex } = this.#numbers
    if (index === base.index) return base.term
    return index < base.index || index > lastIndex ? undefined : this.entry(index).term
  }

  entry(index: number): Entry {
    const cached = this.#tail.get(index)
    if (cached) return cached
    return decodeLogRow(index, this.#writeAhead.rows.get(index) ?? this.backend.tables.log.get(logKey(index)))
  }

  write(batch: WriteBatch, done: (error: OvlError | null) => void): void {
    assert(!this.#isWriting, "a batch is already being written")
    this.#isWriting = true
    const startedAt = this.clock.monotonic()
    const numbers = this.#numbersAfter(batch)
    const isSync = this.mayBlock && isSmall(batch) && !this.backend.isBusy
    const end = (error: OvlError | null): void => {
      this.#isWriting = false
      const tookMs = this.clock.monotonic() - startedAt
      this.commits++
      this.totalCommitMs += tookMs
      if (error === null) this.#written(batch, numbers)
      else if (error.code !== "store_full") this.#failure = error
      done(error)
      this.afterWrite()
      if (!this.#isWriting) for (const resolve of this.#whenIdle.splice(0)) resolve()
    }
    const fail = (thrown: unknown): void => {
      const error = asOvlError(thrown, "cannot write to the store")
      if (error.code === "store_full") this.#room.failed(batch)
      this.#writeAhead.dropAfter(this.#numbers.lastIndex)
      end(error)
    }
    if (!isSync) return void this.#writeAsync(batch, numbers).then(() => end(null), fail)
    try {
      this.#writeSync(batch, numbers)
    } catch (thrown) {
      return fail(thrown)
    }
    end(null)
  }

  /** Resolves when nothing is being written. */
  async idle(): Promise<void> {
    if (this.#isWriting) await new Promise<void>((resolve) => this.#whenIdle.push(resolve))
  }

  #writeSync(batch: WriteBatch, numbers: Numbers): void {
    if (this.#tryAppend(batch, numbers)) return this.backend.writeAhead.flushNow()
    numbers.cycle = this.#nextCycle()
    this.backend.commitNow((tables) => this.#writeRows(tables, batch, numbers))
  }

  async #writeAsync(batch: WriteBatch, numbers: Numbers): Promise<void> {
    if (this.#tryAppend(batch, numbers)) return this.backend.writeAhead.flush()
    numbers.cycle = this.#nextCycle()
    const install = batch.installState ?? undefined
    await this.backend.commit((tables, pause) => this.#writeAll(tables, batch, numbers, pause), install)
  }

  /**
   * Writes the batch to the write-ahead log, if that log has room and the batch only adds entries or changes term and
   * vote. Returns false also while stale rows are left, because only commits delete them, and without the disk's
   * reserved space, which lets the next commit copy the records if the disk fills up.
   */
  #tryAppend(batch: WriteBatch, numbers: Numbers): boolean {
    const { resetLogTo, entries, persistent, applied, members, acknowledged } = batch
    if (!isSmall(batch) || !persistent || resetLogTo || applied || members || acknowledged) return false
    const replacesEntries = entries.length > 0 && entries[0]!.index <= this.#numbers.lastIndex
    if (replacesEntries || this.hasStaleRows || !this.backend.hasReserve) return false
    return this.#writeAhead.append(numbers, entries)
  }

  /** Ends the current cycle of the write-ahead log, and returns the cycle number that the next commit stores. */
  #nextCycle(): number {
    this.#writeAhead.endCycle()
    return this.#usesWriteAhead ? this.backend.writeAhead.newCycle() : NO_CYCLE
  }

  #writeAll(
    tables: CommitTables,
    batch: WriteBatch,
    numbers: Numbers,
    pause: () => Promise<void>,
  ): void | Promise<void> {
    this.#writeRows(tables, batch, numbers)
    const steps = batch.largeCommand?.(tables)
    if (steps === undefined || steps.next().done) return undefined
    return (async () => {
      do await pause()
      while (!steps.next().done)
    })()
  }

  #writeRows(tables: CommitTables, batch: WriteBatch, numbers: Numbers): void {
    const { raft, log } = tables
    const { base, lastIndex } = this.#numbers
    for (const [index, row] of this.#writeAhead.rows) log.put(logKey(index), row)
    const kept = batch.resetLogTo ? base.index : Math.min(lastIndex, (batch.entries[0]?.index ?? lastIndex + 1) - 1)
    deleteEntries(log, kept + 1, lastIndex)
    deleteEntries(log, base.index + 1, Math.min(kept, numbers.base.index))
    for (const entry of batch.entries) log.put(logKey(entry.index), encodeLogRow(entry))
    raft.put(NUMBERS_KEY, encodeNumbers(numbers))
    if (batch.members) raft.put(MEMBERS_KEY, encodeMembers(batch.members))
    if (batch.acknowledged) raft.put(ACKNOWLEDGED_KEY, encodeAcknowledged(batch.acknowledged))
    batch.flush?.(tables)
  }

  /** Computes the row with term, vote and log bounds as it will be after the batch is written. */
  #numbersAfter({ resetLogTo: startsAt, entries, persistent, applied, compactTo }: WriteBatch): Numbers {
    let { base, lastIndex, logBytes } = this.#numbers
    if (startsAt) {
      base = startsAt
      lastIndex = startsAt.index
      logBytes = 0
    }
    const [first] = entries
    if (first !== undefined) {
      assert(first.index <= lastIndex + 1, "the entries leave a gap in the log", first.index)
      assert(first.index > base.index, "the entry is already compacted", first.index)
      for (let index = first.index; index <= lastIndex; index++) logBytes -= this.entry(index).data.length
      // `logBytes` can be negative here, because a compaction subtracts only an estimate of the deleted bytes.
      logBytes = Math.max(0, logBytes)
      for (const { data } of entries) logBytes += data.length
      lastIndex = entries.at(-1)!.index
    }
    if (compactTo > base.index) {
      const term = this.term(compactTo)
      assert(term !== undefined, `compaction at ${compactTo} is outside of the log`)
      // The size of the compacted entries is estimated: the exact size would need every deleted entry to be read.
      logBytes -= Math.floor((logBytes * (compactTo - base.index)) / (lastIndex - base.index))
      base = { index: compactTo, term }
    }
    const { persistent: persistentBefore, applied: appliedBefore, cycle } = this.#numbers
    return {
      persistent: persistent ?? persistentBefore,
      applied: applied ?? appliedBefore,
      base,
      lastIndex,
      logBytes,
      cycle,
    }
  }

  #written(batch: WriteBatch, numbers: Numbers): void {
    if (numbers.cycle !== this.#numbers.cycle) this.#writeAhead.beginCycle(numbers.cycle)
    this.#numbers = numbers
    if (batch.resetLogTo) this.#tail.clear()
    this.#tail.append(batch.entries)
    this.#room.written(batch)
    if (batch.members) this.#members = batch.members
    if (batch.acknowledged) this.#acknowledged = batch.acknowledged
  }
}

/** Whether the batch changes only a few rows. */
function isSmall({ installState, flush, largeCommand, compactTo, entries }: WriteBatch): boolean {
  if (installState || flush || largeCommand || compactTo > 0) return false
  return entries.reduce((sum, { data }) => sum + data.length, 0) <= SMALL_BATCH_MAX_BYTES
}

function deleteEntries(log: Table, from: number, to: number): void {
  for (let index = from; index <= to; index++) log.delete(logKey(index))
}
