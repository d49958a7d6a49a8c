/** Decides what is written to disk next: what the core has collected, applied changes, and compaction, in one commit. */
import { assert } from "../../base/assert.ts"
import type { Raft } from "../../raft/raft.ts"
import { type Entry, type NodeId, NONE } from "../../raft/types.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { Stage } from "../tables/backend.ts"
import type { AcknowledgedIndexes } from "./acknowledged-indexes.ts"
import type { AppliedEntry, AppliedState } from "./applied-state.ts"
import type { Members, RaftDisk, WriteBatch } from "./raft-disk.ts"
import { membersOfText } from "./raft-rows.ts"
import {
  MEMTABLE_FLUSH_TICKS,
  RAFT_COMPACT_SLICE_ENTRIES,
  RAFT_LOG_KEPT_BYTES,
  RAFT_LOG_KEPT_ENTRIES,
  RAFT_LOG_MAX_BYTES,
  RAFT_LOG_MAX_ENTRIES,
} from "../limits.ts"

/** A batch that writes only what `fields` names. */
export function writeBatch(fields: Partial<WriteBatch>): WriteBatch {
  return {
    installState: null,
    resetLogTo: undefined,
    entries: [],
    persistent: undefined,
    flush: null,
    largeCommand: null,
    applied: undefined,
    members: undefined,
    acknowledged: undefined,
    compactTo: 0,
    ...fields,
  }
}

/**
 * The first batch of a new cluster's first server: a snapshot at entry 1 with this server as the only voter. The tables
 * stay as they are, so that a store from before there was a log keeps its data.
 */
export function bootstrapBatch(self: NodeId, nodeId: string): WriteBatch {
  const first = { index: 1, term: 1 }
  return writeBatch({
    resetLogTo: first,
    persistent: { term: 1, votedFor: 0, commitIndex: 1 },
    applied: first,
    members: onlyMember(self, nodeId, []),
  })
}

/** Makes this server the only member, in a term above all that it knows, and commits every entry of its log. */
function recoveryBatch(self: NodeId, term: number, disk: RaftDisk, state: AppliedState): WriteBatch {
  const { nodes, removed } = state.members
  const others = [...nodes.keys()].filter((id) => id !== self)
  const members = onlyMember(self, nodes.get(self)!, [...removed, ...others])
  const nextTerm = Math.max(term, disk.load().persistent.term) + 1
  const persistent = { term: nextTerm, votedFor: NONE, commitIndex: disk.lastIndex() }
  return writeBatch({ ...state.beginFlush(), persistent, members })
}

function onlyMember(self: NodeId, nodeId: string, removed: NodeId[]): Members {
  return { voters: [self], learners: [], nodes: new Map([[self, nodeId]]), removed: new Set(removed) }
}

/** A batch that is being written, and the work that follows once it is durable. */
export interface BatchInProgress {
  readonly batch: WriteBatch
  /** The batch holds a write of the core, which waits for its end. */
  readonly hasCoreWrite?: boolean
  readonly largeCommand?: LargeCommand
  /** The batch makes this server the only member. */
  readonly isRecovery?: boolean
}

/** A committed command that the batch applies. `result` is set when the disk has done so. */
interface LargeCommand {
  readonly entry: Entry
  result: AppliedCommand | null
}

export class BatchPlanner {
  readonly #disk: RaftDisk
  readonly #state: AppliedState
  readonly #acknowledged: AcknowledgedIndexes
  /** Set to flush with the next batch. */
  isFlushWanted = false
  /** Tick at which a command was last applied. */
  lastAppliedAt = 0

  constructor(disk: RaftDisk, state: AppliedState, acknowledged: AcknowledgedIndexes) {
    this.#disk = disk
    this.#state = state
    this.#acknowledged = acknowledged
  }

  /** The next batch; null if nothing has to be written. `stage`: the state of a snapshot that the core has accepted. */
  next(raft: Raft, stage: Stage | null, tick: number): BatchInProgress | null {
    if (stage) return this.#state.hasUnflushed ? this.flush(null) : this.#install(raft, stage)
    const { largeEntry } = this.#state
    const flushes = largeEntry !== null || this.#isFlushDue(tick)
    const compactTo = compactionIndex(this.#disk, this.#state.flushedEntry.index)
    const acknowledged = this.#acknowledged.takeUnsaved(flushes || this.isFlushWanted)
    if (!raft.needsWrite && !flushes && !acknowledged && compactTo === 0 && !this.#disk.hasStaleRows) return null
    const { entries, state: persistent } = raft.beginWrite()
    const batch = writeBatch({ entries, persistent, acknowledged, compactTo })
    if (!flushes) return { batch, hasCoreWrite: true }
    // A flush that failed is repeated unchanged, before anything else is applied on disk.
    const isRepeated = this.#state.isFlushing
    if (!isRepeated) this.isFlushWanted = false
    return { ...this.flush(isRepeated ? null : largeEntry, batch), hasCoreWrite: true }
  }

  /** Applies the rest of the log, except its changes of the members, then writes the new configuration. */
  nextForRecovery(self: NodeId, term: number, onApplied: (entries: AppliedEntry[]) => void): BatchInProgress {
    const state = this.#state
    while (!state.largeEntry && state.applied.index < this.#disk.lastIndex())
      onApplied(state.apply(this.#disk.lastIndex(), "skip"))
    if (state.isFlushing) return this.flush(null)
    if (state.largeEntry) return this.flush(state.largeEntry)
    return { batch: recoveryBatch(self, term, this.#disk, state), isRecovery: true }
  }

  /** Writes what is applied only in memory, then applies `largeEntry` on disk. */
  flush(largeEntry: Entry | null, batch: WriteBatch = writeBatch({})): BatchInProgress {
    const flushed = { ...batch, ...this.#state.beginFlush() }
    if (largeEntry === null) return { batch: flushed }
    const large: LargeCommand = { entry: largeEntry, result: null }
    const largeCommand = this.#state.largeCommand(largeEntry, (result) => {
      large.result = result
    })
    const applied = { index: largeEntry.index, term: largeEntry.term }
    return { batch: { ...flushed, largeCommand, applied }, largeCommand: large }
  }

  /**
   * Changes that are only in memtables are written when they have become many, or when no command was applied for a
   * while. Too many unflushed entries would delay a restart after a crash, and keep the log from being compacted.
   */
  #isFlushDue(tick: number): boolean {
    if (!this.#state.hasUnflushed) return false
    return this.#state.hasMuchUnflushed || this.isFlushWanted || tick - this.lastAppliedAt >= MEMTABLE_FLUSH_TICKS
  }

  /** Replaces state and log by the fetched state. */
  #install(raft: Raft, installState: Stage): BatchInProgress {
    const { entries, state: persistent, snapshot } = raft.beginWrite()
    assert(snapshot !== null, "a fetched state is to be installed that the core has not accepted")
    const members = membersOfText(new TextDecoder().decode(snapshot.data))
    const at = { index: snapshot.index, term: snapshot.term }
    const batch = writeBatch({ installState, resetLogTo: at, entries, persistent, applied: at, members })
    return { batch, hasCoreWrite: true }
  }
}

// Decides when to compact the log: it stays long enough for briefly offline servers to catch up, but bounded if one
// never returns.

/**
 * The index up to which the next batch deletes log entries; 0 if it should not. `flushedIndex`: the last entry whose
 * effects are on disk. On a full disk the log keeps no applied entry; servers that lag then fetch the whole state.
 */
function compactionIndex(disk: RaftDisk, flushedIndex: number): number {
  const { logEntries, logBytes } = disk
  const before = disk.firstIndex() - 1
  const full = disk.fullDiskError() !== null
  if (!full && logEntries <= RAFT_LOG_MAX_ENTRIES && logBytes <= RAFT_LOG_MAX_BYTES) return 0
  const kept = full ? 0 : Math.min(RAFT_LOG_KEPT_ENTRIES, Math.floor((RAFT_LOG_KEPT_BYTES / logBytes) * logEntries))
  const to = Math.min(flushedIndex, disk.lastIndex() - kept, before + RAFT_COMPACT_SLICE_ENTRIES)
  return to > before ? to : 0
}
