/** Persistent storage of one server: Raft log, term and vote, and the state that committed commands produced. */
import type { OvlError } from "../../base/errors.ts"
import type { DiskRoom } from "../../raft/messages.ts"
import type { Configuration, Entry, EntryId, NodeId, PersistentState, StoredLog } from "../../raft/types.ts"
import type { FileCheck, PinnableTables, Stage } from "../tables/backend.ts"
import type { Tables } from "../tables/tables.ts"

/** The servers of the cluster. */
export interface Members extends Configuration {
  /** Node ids by Raft id. */
  readonly nodes: ReadonlyMap<NodeId, string>
  /** Raft ids of removed servers. An id is never used again. */
  readonly removed: ReadonlySet<NodeId>
}

/** Those of a server that has not joined yet. */
export const NO_MEMBERS: Members = { voters: [], learners: [], nodes: new Map(), removed: new Set() }

export type IndexesByServer = ReadonlyMap<NodeId, number>

/** The Raft state that survives a restart. */
export interface DurableRaft {
  /** The term is 0 on a server that has never written anything. */
  readonly persistent: PersistentState
  readonly members: Members
  /** The last entry whose effects are in the tables. */
  readonly applied: EntryId
  /** Up to which index each other server is known to have had the committed log on disk. */
  readonly acknowledged: IndexesByServer
}

/** One disk transaction: all of it is written, in the order of the fields, or nothing. */
export interface WriteBatch {
  /** Received state that replaces the present one. */
  readonly installState: Stage | null
  /** Empties the log and lets it continue after this entry: with `installState`, and when a cluster is created. */
  readonly resetLogTo: EntryId | undefined
  /** Replaces what the log has from the index of the first entry on. */
  readonly entries: readonly Entry[]
  readonly persistent: PersistentState | undefined
  /** Writes rows that applied commands changed in memory. */
  readonly flush: ((tables: Tables) => void) | null
  /** Applies a command that may change very many rows: in slices, directly to the disk's tables. */
  readonly largeCommand: ((tables: Tables) => Generator<void, void>) | null
  /** The last entry whose effects are in the tables after this batch. Required with every change of the tables. */
  readonly applied: EntryId | undefined
  readonly members: Members | undefined
  /** `load` returns this object once it is written. */
  readonly acknowledged: IndexesByServer | undefined
  /** Deletes log entries up to and including this index; 0 deletes none. */
  readonly compactTo: number
}

/**
 * Reading a damaged row throws `data_corrupt`: the server stops and never truncates its log, because the damaged entry
 * may be committed.
 */
export interface RaftDisk extends StoredLog, PinnableTables {
  load(): DurableRaft
  /** Number of log entries, and approximately the size of their data. */
  readonly logEntries: number
  readonly logBytes: number
  /**
   * One batch at a time. Calls `done` once, possibly before it returns. On an error nothing of the batch is on disk; after
   * any error except `store_full` the disk must not be used again.
   */
  write(batch: WriteBatch, done: (error: OvlError | null) => void): void
  /** `store_full` from a write that has found no space until there is some again; null otherwise. */
  fullDiskError(): OvlError | null
  /** What is left when all entries of the log are applied. It may be a second old, and is cheap to call. */
  room(): DiskRoom
  /** Whether writes of entries have failed for lack of space, and a write of these would too. */
  cannotStore(entries: readonly Entry[]): boolean
  /** `store_replaced` while the next start would not find what is written now; null otherwise. */
  replacedError(check?: FileCheck): OvlError | null
  /** Whether rows of a replaced state are left. Each batch deletes some of them, an empty batch too. */
  readonly hasStaleRows: boolean
}
