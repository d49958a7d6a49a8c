/** A backend stores the tables, on disk or in memory, and changes them by atomic commits. */
import { OvlError } from "../../base/errors.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { CommitTables, DurableTables, ReadTables, Tables } from "./tables.ts"

/** `path` leaves out the content of the file, which a commit has just written. Default: `all`. */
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
  /** Makes log entries durable between commits. `tables` do not show what is in it. */
  readonly writeAhead: WriteAheadFile
  /** Whether a commit or a load of a stage is in progress. */
  readonly isBusy: boolean
  /** Resolves at the end of this turn of the event loop, so that all requests of the turn can share a commit. */
  endOfTurn(): Promise<void>
  /** Temporary storage for data that is not validated yet. Only one at a time. Throws `store_full`. */
  scratch(): Scratch
  /**
   * An empty second set of the state's tables, to be filled and then installed. Only one at a time. Resolves when the
   * rows of an older one are deleted. Rejects like `commit`.
   */
  stage(): Promise<Stage>
  /**
   * Whether rows of a replaced or discarded set of tables are left. Each commit deletes some of them, an empty commit
   * too.
   */
  readonly hasStaleRows: boolean
  /** Whether all the disk space is set aside that commits get when the disk is full. */
  readonly hasReserve: boolean
  /** `store_full` from a commit that has found no space until there is some again; null otherwise. */
  fullDiskError(): OvlError | null
  /** Measures the room on the disk, and allocates the reserve again. Takes some system calls. */
  measureRoom(): DiskRoom
  /**
   * `store_replaced` while the next start would not find what is committed; null otherwise. A commit also succeeds in
   * a file that has lost its path, so call this before acknowledging it.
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
  /** Calls `work` with the staged tables, in a durable commit of its own. Rejects like `Backend.commit`. */
  load(work: (tables: Tables) => void): Promise<void>
  /** Discards the stage. Does nothing if it was installed or discarded. A crash discards it too. */
  discard(): void
}

/** A file that is overwritten in place. Its methods throw `store_failed` if the disk fails. */
export interface WriteAheadFile {
  readonly path: string
  /** A positive 48-bit number that neither repeats nor can be guessed, so that no stored value looks like a record. */
  newCycle(): number
  /** The whole content, which is durable then. */
  read(): Uint8Array
  /** Replaces the content by so many zeros, durably. Returns false if the disk has no space for them. */
  allocate(bytes: number): boolean
  /** Durable after the next flush. Also throws `store_full` and `store_replaced`: then the last byte was not written. */
  write(bytes: Uint8Array, offset: number): void
  flush(): Promise<void>
  /** Like `flush`, but blocks the event loop. */
  flushNow(): void
  empty(): void
}

export interface Scratch {
  /** Throws `store_full` or `store_failed`. */
  append(bytes: Uint8Array): void
  /** Up to `length` bytes from `offset` on; fewer at the end. */
  read(offset: number, length: number): Uint8Array
  discard(): void
}

// Errors of a store whose data must not be used. The server stops: it no longer knows what it acknowledged.

export function storeFailed(cause: unknown): OvlError {
  return new OvlError("store_failed", `cannot write to the store: ${String(cause)}`, {
    hint: "check `dmesg` for errors of the disk that holds the data directory",
    cause,
  })
}

/** `what`: the row that is damaged, such as `entry 17 of the log`. */
export function dataCorrupt(what: string): OvlError {
  return new OvlError("data_corrupt", `cannot read ${what}: the data is damaged`, {
    hint: "stop this server and keep a copy of its data directory; then join it again with an empty one, or, if it is the only server, restore a snapshot",
  })
}

/** Another server reports that this one had acknowledged an entry that its log does not have now. */
export function dataOutdated(lastIndex: number, acknowledged: number): OvlError {
  const why =
    acknowledged > lastIndex
      ? `the log ends at entry ${lastIndex}, but this server had acknowledged entry ${acknowledged}`
      : `entry ${acknowledged} of the log is not the one that this server had acknowledged`
  return new OvlError("data_outdated", `cannot use this server's data: ${why}; is it an old copy?`, {
    hint: "the other servers have the current data: run `ovl node rm` for this server on one of them, then `ovl down --all` here, which also ends its workloads, and join again",
  })
}
