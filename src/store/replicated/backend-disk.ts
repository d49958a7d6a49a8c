/**
 * `RaftDisk` over a backend: each batch is one commit. The position and size of the log, and its latest entries, are
 * kept in memory as of the last completed commit; older entries are read from the table and verified.
 */
import { assert } from "../../base/assert.ts"
import type { Clock } from "../../base/clock.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Entry, EntryId } from "../../raft/types.ts"
import type { Backend, FileCheck, PinnedTables } from "../tables/backend.ts"
import type { CommitTables, ReadTables, Table } from "../tables/tables.ts"
import { type DurableRaft, NO_MEMBERS, type RaftDisk, type WriteBatch } from "./raft-disk.ts"
import {
  decodeLogRow,
  decodeMembers,
  decodeNumbers,
  encodeLogRow,
  encodeMembers,
  encodeNumbers,
  logKey,
  MEMBERS_KEY,
  type Numbers,
  NUMBERS_KEY,
} from "./raft-rows.ts"

/** Size of the entries of a small batch. */
const SMALL_BATCH_MAX_BYTES = 65_536
/** Average duration up to which small batches are committed synchronously: a fifth of the time between heartbeats. */
const COMMIT_INLINE_MAX_MS = 10
/** On a slow disk, one of so many small batches is committed synchronously to measure the disk again. */
const COMMIT_INLINE_PROBE_ROUNDS = 64
/** Cache of the latest log entries. */
const RAFT_TAIL_MAX_BYTES = 8_388_608
const RAFT_TAIL_MAX_ENTRIES = 4_096

const NO_ENTRY: EntryId = { term: 0, index: 0 }
const NEVER_STARTED: Numbers = {
  persistent: { term: 0, votedFor: 0, commitIndex: 0 },
  applied: NO_ENTRY,
  base: NO_ENTRY,
  lastIndex: 0,
  logBytes: 0,
}

export class BackendDisk implements RaftDisk {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #tail = new LogTail()
  #numbers: Numbers
  #members = NO_MEMBERS
  /** Moving average of synchronous commits, and how many batches since the last one could have been synchronous. */
  #syncCommitMs = 0
  #skippedSyncCommits = 0
  /** Batches written since the start, and their total duration. */
  commits = 0
  totalCommitMs = 0
  #isWriting = false
  #whenIdle: (() => void)[] = []
  /** Called after each write, when `done` has returned. */
  afterWrite: () => void = () => {}

  /** Throws `data_corrupt` and `log_too_new`. */
  constructor(backend: Backend, clock: Clock) {
    this.#backend = backend
    this.#clock = clock
    const { raft } = backend.tables
    const numbers = raft.get(NUMBERS_KEY)
    this.#numbers = numbers ? decodeNumbers(numbers) : NEVER_STARTED
    const members = raft.get(MEMBERS_KEY)
    if (members) this.#members = decodeMembers(members)
    // Fails at once if the last entry is missing or damaged; others are verified when they are read.
    if (this.logEntries > 0) this.entry(this.lastIndex())
  }

  get tables(): ReadTables {
    return this.#backend.tables
  }

  pin(): PinnedTables {
    return this.#backend.pin()
  }

  fullDiskError(): OvlError | null {
    return this.#backend.fullDiskError()
  }

  replacedError(check?: FileCheck): OvlError | null {
    return this.#backend.replacedError(check)
  }

  get hasStaleRows(): boolean {
    return this.#backend.hasStaleRows
  }

  load(): DurableRaft {
    const { persistent, applied } = this.#numbers
    return { persistent, applied, members: this.#members }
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
    return this.#tail.get(index) ?? decodeLogRow(index, this.#backend.tables.log.get(logKey(index)))
  }

  write(batch: WriteBatch, done: (error: OvlError | null) => void): void {
    assert(!this.#isWriting, "a batch is already being written")
    this.#isWriting = true
    const startedAt = this.#clock.monotonic()
    const numbers = this.#numbersAfter(batch)
    const end = (error: OvlError | null): void => {
      this.#isWriting = false
      const tookMs = this.#clock.monotonic() - startedAt
      this.commits++
      this.totalCommitMs += tookMs
      if (error === null) this.#committed(batch, numbers)
      done(error)
      this.afterWrite()
      if (!this.#isWriting) for (const resolve of this.#whenIdle.splice(0)) resolve()
    }
    if (this.#canCommitSync(batch)) return end(this.#writeSync(batch, numbers))
    this.#backend
      .commit((tables, pause) => this.#writeAll(tables, batch, numbers, pause), batch.installState ?? undefined)
      .then(
        () => end(null),
        (thrown: unknown) => end(asOvlError(thrown, "cannot write to the store")),
      )
  }

  /** Resolves when nothing is being written. */
  async idle(): Promise<void> {
    if (this.#isWriting) await new Promise<void>((resolve) => this.#whenIdle.push(resolve))
  }

  /** Synchronous commits save two thread switches, but block the event loop: only on a disk that has been fast lately. */
  #canCommitSync(batch: WriteBatch): boolean {
    if (!isSmall(batch) || this.#backend.isBusy) return false
    if (this.#syncCommitMs <= COMMIT_INLINE_MAX_MS) return true
    return ++this.#skippedSyncCommits >= COMMIT_INLINE_PROBE_ROUNDS
  }

  #writeSync(batch: WriteBatch, numbers: Numbers): OvlError | null {
    const startedAt = this.#clock.monotonic()
    try {
      this.#backend.commitNow((tables) => this.#writeRows(tables, batch, numbers))
      return null
    } catch (thrown) {
      return asOvlError(thrown, "cannot write to the store")
    } finally {
      this.#recordSyncCommit(this.#clock.monotonic() - startedAt)
    }
  }

  /** Limits the weight of a single slow commit. */
  #recordSyncCommit(ms: number): void {
    this.#syncCommitMs += (Math.min(ms, 4 * COMMIT_INLINE_MAX_MS) - this.#syncCommitMs) / 8
    this.#skippedSyncCommits = 0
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
    const kept = batch.resetLogTo ? base.index : Math.min(lastIndex, (batch.entries[0]?.index ?? lastIndex + 1) - 1)
    deleteEntries(log, kept + 1, lastIndex)
    deleteEntries(log, base.index + 1, Math.min(kept, numbers.base.index))
    for (const entry of batch.entries) log.put(logKey(entry.index), encodeLogRow(entry))
    raft.put(NUMBERS_KEY, encodeNumbers(numbers))
    if (batch.members) raft.put(MEMBERS_KEY, encodeMembers(batch.members))
    batch.flush?.(tables)
  }

  /** The numbers row as the batch leaves it. */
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
      for (const { data } of entries) logBytes += data.length
      lastIndex = entries.at(-1)!.index
    }
    if (compactTo > base.index) {
      const term = this.term(compactTo)
      assert(term !== undefined, `compaction at ${compactTo} is outside of the log`)
      // An estimate: exact sizes would need every deleted entry to be read.
      logBytes -= Math.floor((logBytes * (compactTo - base.index)) / (lastIndex - base.index))
      base = { index: compactTo, term }
    }
    const { persistent: persistentBefore, applied: appliedBefore } = this.#numbers
    return {
      persistent: persistent ?? persistentBefore,
      applied: applied ?? appliedBefore,
      base,
      lastIndex,
      logBytes,
    }
  }

  #committed(batch: WriteBatch, numbers: Numbers): void {
    this.#numbers = numbers
    if (batch.resetLogTo) this.#tail.clear()
    this.#tail.append(batch.entries)
    if (batch.members) this.#members = batch.members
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

/** Cache of the latest log entries, which are sent to followers and applied next. */
class LogTail {
  #entries: Entry[] = []
  /** Number of entries at the front that are already dropped. They are removed from the array later, many at once. */
  #dropped = 0
  /** Size of the entries that are not dropped. */
  #bytes = 0

  get(index: number): Entry | undefined {
    const first = this.#entries[0]
    const at = first === undefined ? -1 : index - first.index
    return at < this.#dropped ? undefined : this.#entries[at]
  }

  /** Replaces cached entries from the index of the first new one on. */
  append(entries: readonly Entry[]): void {
    const [next] = entries
    if (next === undefined) return
    const last = this.#entries.at(-1)
    if (last !== undefined && next.index !== last.index + 1) this.#cut(next.index)
    for (const entry of entries) {
      this.#entries.push(entry)
      this.#bytes += entry.data.length
    }
    while (this.#isFull()) this.#bytes -= this.#entries[this.#dropped++]!.data.length
    if (this.#dropped * 2 < this.#entries.length) return
    this.#entries = this.#entries.slice(this.#dropped)
    this.#dropped = 0
  }

  clear(): void {
    this.#entries = []
    this.#dropped = this.#bytes = 0
  }

  /** Keeps at least one entry, however large. */
  #isFull(): boolean {
    const count = this.#entries.length - this.#dropped
    return count > 1 && (count > RAFT_TAIL_MAX_ENTRIES || this.#bytes > RAFT_TAIL_MAX_BYTES)
  }

  /** Removes entries from `index` on; all of them if `index` does not continue the cache. */
  #cut(index: number): void {
    const kept = index - this.#entries[0]!.index
    if (kept <= this.#dropped || kept > this.#entries.length) return this.clear()
    for (const entry of this.#entries.splice(kept)) this.#bytes -= entry.data.length
  }
}
