/** A backend stores the tables, on disk or in memory, and changes them by atomic commits. */
import { OvlError } from "../../base/errors.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { CommitTables, DurableTables, ReadTables, Tables } from "./tables.ts"

/**
 * What a check of the data file covers. `path` skips the content, which a commit has just written; the default is
 * `all`.
 */
export type FileCheck = "path" | "all"

export interface Backend extends PinnableTables {
  /** The tables as of the last durable commit. They change only between two turns of the event loop. */
  readonly tables: DurableTables
  /**
   * Calls `work` once with tables to read and change, and resolves when all changes are durable and visible in
   * `tables`. After an error none of them remain. If `work` is asynchronous, each `pause()` gives the event loop a
   * turn, in which reads of `tables` still see the last commit. Commits and loads of a stage run one after the other.
   *
   * `install`: the staged tables replace the state in the same commit; `work` then sees them. Changes of the old state
   * must not be pending anywhere. Rejects with `store_full`, `store_replaced` or `store_failed`.
   */
  commit<T>(work: (tables: CommitTables, pause: () => Promise<void>) => T | Promise<T>, install?: Stage): Promise<T>
  /** Like `commit`, but synchronous: blocks the event loop until the disk is done. Not allowed while `isBusy`. */
  commitNow<T>(work: (tables: CommitTables) => T): T
  /** The file that makes log entries durable between commits. `tables` do not show its content. */
  readonly writeAhead: WriteAheadFile
  /** Whether a commit is in progress, or a write to the second set of tables, which receives a snapshot. */
  readonly isBusy: boolean
  /** Resolves at the end of this turn of the event loop, so that all requests of the turn can share a commit. */
  endOfTurn(): Promise<void>
  /**
   * Opens temporary storage for data that is not validated yet. Only one may be open at a time. Throws `store_full`.
   */
  scratch(): Scratch
  /**
   * Opens a stage: an empty second set of the state's tables, to be filled and then installed. Only one may be open at
   * a time. Resolves when the rows of an older stage are deleted. Rejects like `commit`.
   */
  stage(): Promise<Stage>
  /**
   * Whether rows of a replaced or discarded set of tables are left. Each commit deletes some of them, an empty commit
   * too.
   */
  readonly hasStaleRows: boolean
  /** Whether the whole reserve is allocated: the disk space that is released to commits when the disk is full. */
  readonly hasReserve: boolean
  /** Returns `store_full` after a commit has found no space, until there is space again; otherwise null. */
  fullDiskError(): OvlError | null
  /**
   * Measures the room on the disk, and allocates again the space that is kept back for a full disk. Takes some system
   * calls.
   */
  measureRoom(): DiskRoom
  /**
   * Returns `store_replaced` while the next start would not find what is committed; otherwise null. A commit also
   * succeeds in a file that has lost its path, so call this before acknowledging a commit.
   */
  replacedError(check?: FileCheck): OvlError | null
  /**
   * Replaces a data file that is mostly free pages by a smaller one, however long that takes. Commits wait meanwhile.
   * Never rejects. The backend also does this by itself, if it is quick.
   */
  shrink(): Promise<void>
  /** Completes pending commits; refuses later ones with `store_closed`. */
  close(): Promise<void>
}

/** Tables whose present state can be pinned for later reads. */
export interface PinnableTables {
  readonly tables: ReadTables
  /** Pins the present state until `release` is called. */
  pin(): PinnedTables
}

export interface PinnedTables {
  readonly tables: ReadTables
  release(): void
}

export interface Stage {
  /**
   * Calls `work` with the second set of tables, which receives a snapshot, in a durable commit of its own. Rejects like
   * `Backend.commit`.
   */
  load(work: (tables: Tables) => void): Promise<void>
  /**
   * Discards the tables that were loaded beside the state, as a crash does too. Does nothing if they were installed or
   * discarded.
   */
  discard(): void
}

/** A file that is overwritten in place. Its methods throw `store_failed` if the disk fails. */
export interface WriteAheadFile {
  readonly path: string
  /**
   * Returns the id of a new cycle, in which records are written from the file's start again. It is a positive 48-bit
   * number that neither repeats nor can be guessed, so that no stored value looks like a record.
   */
  newCycle(): number
  /** Returns the file's whole content, which is durable when the call returns. */
  read(): Uint8Array
  /** Replaces the content by so many zeros, durably. Returns false if the disk has no space for them. */
  allocate(bytes: number): boolean
  /**
   * Sets the bytes that the next flush writes; leave them unchanged until it ends. Throws `store_replaced`. The flush
   * also throws `store_full`; the last byte was then not written.
   */
  write(bytes: Uint8Array, offset: number): void
  flush(): Promise<void>
  /** Like `flush`, but blocks the event loop. */
  flushNow(): void
  empty(): void
}

export interface Scratch {
  /** Appends bytes. Throws `store_full` or `store_failed`. */
  append(bytes: Uint8Array): void
  /** Up to `length` bytes from `offset` on; fewer at the end. */
  read(offset: number, length: number): Uint8Array
  discard(): void
}

// The errors below are for a store whose data must not be used. The server stops, because it can no longer tell what it
// acknowledged.

export function storeFailed(cause: unknown): OvlError {
  return new OvlError("store_failed", `cannot write to the store: ${String(cause)}`, {
    hint: "check `dmesg` for errors of the disk that holds the data directory",
    cause,
  })
}

/** Builds the error for a damaged row. `what` names the row, such as `entry 17 of the log`. */
export function dataCorrupt(what: string): OvlError {
  return new OvlError("data_corrupt", `cannot read ${what}: the data is damaged`, {
    hint: `${daemonAction("stop")} and keep a copy of its data directory; then join it again with an empty one, or, if it is the only server, restore a snapshot`,
  })
}

/** Builds the error for a log that lacks an entry which, as another server reports, this server had acknowledged. */
export function dataOutdated(lastIndex: number, acknowledged: number): OvlError {
  const why =
    acknowledged > lastIndex
      ? `the log ends at entry ${lastIndex}, but this server had acknowledged entry ${acknowledged}`
      : `entry ${acknowledged} of the log is not the one that this server had acknowledged`
  return new OvlError("data_outdated", `cannot use this server's data: ${why}; is it an old copy?`, {
    hint: "the other servers have the current data: run `ovl node rm` for this server on one of them, then `ovl down --all` here, which stops its workloads with their endpoints, and join again",
  })
}
