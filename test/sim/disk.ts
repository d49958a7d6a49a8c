/**
 * The disk of a simulated server. A write takes time and is one transaction: after a crash all of it is on the disk, or
 * none. Also the staging area that receives a snapshot.
 */
import { assert } from "../../src/base/assert.ts"
import { OvlError } from "../../src/base/errors.ts"
import type { DiskRoom } from "../../src/raft/messages.ts"
import { UNLIMITED_ROOM } from "../../src/store/tables/disk-room.ts"
import type { Entry, EntryId, PersistentState } from "../../src/raft/types.ts"
import type { PinnedTables, Stage } from "../../src/store/tables/backend.ts"
import type {
  WriteBatch,
  DurableRaft,
  IndexesByServer,
  Members,
  RaftDisk,
} from "../../src/store/replicated/raft-disk.ts"
import {
  eachTable,
  MemoryTable,
  type ReadTables,
  type Row,
  type Table,
  type TableName,
  type Tables,
} from "../../src/store/tables/tables.ts"
import { writeBatch } from "../../src/store/replicated/write-batches.ts"
import type { WriteAheadMirror } from "./write-ahead.ts"

type Done = (error: OvlError | null) => void

/** Schedules and observes the writes of one disk. */
export interface DiskHost {
  /** Calls `finish` when the write ends, or never if the server crashed before. */
  schedule(batch: WriteBatch, finish: (error: OvlError | null) => void): void
  /** Called right before and right after a write changes the disk. */
  before(batch: WriteBatch): void
  after(): void
}

/** A table whose content can be replaced by an installed snapshot. */
class ReplaceableTable implements Table {
  private table = new MemoryTable()

  replace(table: MemoryTable): void {
    this.table = table
  }

  copy(): MemoryTable {
    return this.table.copy()
  }

  get(key: string): Uint8Array | undefined {
    return this.table.get(key)
  }

  page(from: string, to: string | null, limit: number): Row[] {
    return this.table.page(from, to, limit)
  }

  pageKeys(from: string, to: string | null, limit: number): string[] {
    return this.table.pageKeys(from, to, limit)
  }

  put(key: string, value: Uint8Array): void {
    this.table.put(key, value)
  }

  delete(key: string): void {
    this.table.delete(key)
  }
}

/** The state of another server at the time of its snapshot offer. */
export class SimStage implements Stage {
  readonly tables: Readonly<Record<TableName, MemoryTable>>
  readonly applied: EntryId
  discarded = false

  constructor(from: ReadTables, applied: EntryId) {
    this.tables = eachTable((name) => {
      const table = new MemoryTable()
      for (const { key, value } of from[name].page("", null, Number.POSITIVE_INFINITY)) table.put(key, value)
      return table
    })
    this.applied = applied
  }

  /** The constructor has already copied the state. */
  async load(work: (tables: Tables) => void): Promise<void> {
    work(this.tables)
  }

  discard(): void {
    this.discarded = true
  }
}

export class SimDisk implements RaftDisk {
  readonly tables: Readonly<Record<TableName, ReplaceableTable>> = eachTable(() => new ReplaceableTable())
  readonly hasStaleRows = false
  persistent: PersistentState
  members: Members
  applied: EntryId
  acknowledged: IndexesByServer = new Map()
  /** The entry before the first one that is kept. */
  base: EntryId
  log: Entry[] = []
  /** Most writes that add rows fail. */
  isFull = false
  /** The room of a disk that is nearly full, on which all writes still succeed. */
  shortage: DiskRoom | null = null
  /** The write in progress. */
  private writing: { batch: WriteBatch; done: Done } | null = null
  host: DiskHost | null = null
  private readonly mirror: WriteAheadMirror | null

  /** The log starts after `base`, where `members` were in force; a new, empty server has index 0. */
  constructor(base: EntryId, members: Members, mirror: WriteAheadMirror | null) {
    this.base = base
    this.applied = base
    this.members = members
    this.persistent = { term: base.term, votedFor: 0, commitIndex: base.index }
    this.mirror = mirror
    mirror?.write(writeBatch({ resetLogTo: base, applied: base, members, persistent: this.persistent }))
  }

  /** Called when a server starts from this disk. */
  attach(host: DiskHost): void {
    assert(this.writing === null, "a server starts on a disk that is still written to")
    this.host = host
  }

  /** The server crashed. `keep`: the write in progress is on the disk. Returns that write. */
  crash(keep: boolean): WriteBatch | null {
    const { writing } = this
    if (keep && writing !== null) this.commit(writing.batch)
    this.mirror?.crash(keep ? null : (writing?.batch ?? null), this)
    this.writing = null
    this.host = null
    return writing?.batch ?? null
  }

  get isWriting(): boolean {
    return this.writing !== null
  }

  load(): DurableRaft {
    const { persistent, members, applied, acknowledged } = this
    return { persistent, members, applied, acknowledged }
  }

  get logEntries(): number {
    return this.log.length
  }

  get logBytes(): number {
    return this.log.reduce((sum, { data }) => sum + data.length, 0)
  }

  pin(): PinnedTables {
    const { tables } = this
    return { tables: eachTable((name) => tables[name].copy()), release: () => {} }
  }

  replacedError(): null {
    return null
  }

  fullDiskError(): OvlError | null {
    return this.isFull ? new OvlError("store_full", "write to the store: the disk is full") : null
  }

  room(): DiskRoom {
    return this.shortage ?? (this.isFull ? { keyBytes: 0, recordBytes: 0, isCrowded: true } : UNLIMITED_ROOM)
  }

  cannotStore(entries: readonly Entry[]): boolean {
    return this.isFull && entries.length > 1
  }

  entry(index: number): Entry {
    const entry = this.log[index - this.firstIndex()]
    assert(entry !== undefined, "an entry is read that is not on the disk", index)
    return entry
  }

  term(index: number): number | undefined {
    return index === this.base.index ? this.base.term : this.log[index - this.base.index - 1]?.term
  }

  firstIndex(): number {
    return this.base.index + 1
  }

  lastIndex(): number {
    return this.base.index + this.log.length
  }

  write(batch: WriteBatch, done: Done): void {
    assert(this.writing === null, "two writes at once")
    const { host } = this
    assert(host !== null, "a crashed server writes")
    const writing = { batch, done }
    this.writing = writing
    host.schedule(batch, (error) => {
      if (this.writing !== writing) return
      if (error === null) this.commit(batch)
      this.writing = null
      done(error)
    })
  }

  /** Decides whether a failed write is on the disk; called when the server has stopped. */
  settle(batch: WriteBatch, keep: boolean): void {
    if (keep) this.commit(batch)
  }

  private commit(batch: WriteBatch): void {
    const { installState, resetLogTo, entries, persistent, flush, largeCommand, applied, members, compactTo } = batch
    this.host?.before(batch)
    if (installState instanceof SimStage) {
      assert(!installState.discarded, "a discarded snapshot is installed")
      for (const name in this.tables) this.tables[name as TableName].replace(installState.tables[name as TableName])
    }
    if (resetLogTo !== undefined) {
      this.base = resetLogTo
      this.log = []
    }
    if (entries.length > 0) this.append(entries)
    if (persistent !== undefined) this.persistent = persistent
    flush?.(this.tables)
    if (largeCommand !== null) for (const _ of largeCommand(this.tables));
    if (applied !== undefined) this.applied = applied
    if (members !== undefined) this.members = members
    if (batch.acknowledged !== undefined) this.acknowledged = batch.acknowledged
    if (compactTo > this.base.index) this.compact(compactTo)
    this.mirror?.write(batch)
    this.host?.after()
  }

  private append(entries: readonly Entry[]): void {
    const at = entries[0]!.index - this.firstIndex()
    assert(at >= 0 && at <= this.log.length, `entries from ${entries[0]!.index} on do not follow ${this.lastIndex()}`)
    this.log.length = at
    for (const entry of entries) this.log.push(entry)
  }

  private compact(index: number): void {
    const term = this.term(index)
    assert(term !== undefined, `compaction at ${index} is beyond the last entry ${this.lastIndex()}`)
    this.log = this.log.slice(index - this.base.index)
    this.base = { term, index }
  }
}
