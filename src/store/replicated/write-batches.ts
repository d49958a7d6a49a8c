/**
 * Decides what is written to disk next, in one commit: the Raft core's new entries, term and vote, the applied changes,
 * and the compaction of the log.
 */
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
  DISK_FULL_RETRY_TICKS,
  KEY_ROOM_MIN_BYTES,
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
 * stay as they are, so that a store that predates the Raft log keeps its data.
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

/** Builds the batch that makes this server the only voter, in a new highest term, and commits its whole log. */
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
  /** Whether the batch holds a write that the Raft core requested and whose completion the core waits for. */
  readonly hasCoreWrite?: boolean
  readonly largeCommand?: LargeCommand
  /** Whether the batch makes this server the only server of the cluster. */
  readonly isRecovery?: boolean
  /**
   * Whether the batch only retries a flush or compaction on a full disk. The Raft core does not wait for such a batch,
   * and goes on if the batch finds no space.
   */
  readonly isUpkeep?: boolean
}

/** The attempts to write applied changes after a batch has found no space. */
interface Retry {
  /** The tick of the last failed write, and the longest wait from then until the next attempt. */
  readonly failedAt: number
  readonly waitTicks: number
  /**
   * The size of the unflushed rows, and the log entry too large to apply in memory, that the last attempt tried to
   * write to the full disk.
   */
  readonly memtableBytes: number
  readonly largeEntry: Entry | null
  /** Whether the retry on a full disk has made its first commit, which compacts the log. The flush comes next. */
  isCompacted: boolean
}

/**
 * Longest wait between attempts to write to a full disk. The wait grows because LMDB prints a message for each failed
 * write.
 */
const RETRY_MAX_TICKS = 1_200

/** A committed command that the batch applies. `result` is set when the disk has done so. */
interface LargeCommand {
  readonly entry: Entry
  result: AppliedCommand | null
}

export class BatchPlanner {
  /** Set this to make the next batch flush the applied changes. */
  isFlushWanted = false
  /** Tick at which a command was last applied. */
  lastAppliedAt = 0
  #retry: Retry | null = null

  constructor(
    private readonly disk: RaftDisk,
    private readonly state: AppliedState,
    private readonly acknowledged: AcknowledgedIndexes,
  ) {}

  /**
   * Returns the next batch, or null if nothing has to be written. `stage` is the state of a snapshot that the Raft core
   * has accepted. Log entries after `replicatedIndex` are never deleted merely to free disk space.
   */
  next(raft: Raft, stage: Stage | null, tick: number, replicatedIndex: number): BatchInProgress | null {
    if (stage) return this.state.hasUnflushed ? this.flush(null) : this.#install(raft, stage)
    const { largeEntry } = this.state
    const compactTo = compactionIndex(this.disk, this.state.flushedEntry.index, replicatedIndex)
    if (this.#retry) return this.#nextAfterFullDisk(raft, this.#retry, tick, compactTo)
    const flushes = largeEntry !== null || this.#isFlushDue(tick)
    const acknowledged = this.acknowledged.takeUnsaved(flushes || this.isFlushWanted)
    if (!raft.needsWrite && !flushes && !acknowledged && compactTo === 0 && !this.disk.hasStaleRows) return null
    const { entries, state: persistent } = raft.beginWrite()
    const batch = writeBatch({ entries, persistent, acknowledged, compactTo })
    if (!flushes) return { batch, hasCoreWrite: true }
    this.isFlushWanted = false
    return { ...this.flush(largeEntry, batch), hasCoreWrite: true }
  }

  /** Whether a batch has found no space, and the applied changes have not been written since. */
  get isRetrying(): boolean {
    return this.#retry !== null
  }

  /** Records that a batch has found no disk space, and schedules the next attempt to write the applied changes. */
  failed({ isUpkeep }: BatchInProgress, tick: number): void {
    this.state.flushFailed()
    if (this.#retry && !isUpkeep) return
    const waitTicks = this.#retry ? Math.min(RETRY_MAX_TICKS, 2 * this.#retry.waitTicks || DISK_FULL_RETRY_TICKS) : 0
    const { memtables, largeEntry } = this.state
    this.#retry = { failedAt: tick, waitTicks, memtableBytes: memtables.bytes, largeEntry, isCompacted: false }
  }

  /** Advances the retry after a full disk, if one is running. Call when a batch is durable. */
  written({ isUpkeep }: BatchInProgress): void {
    if (!isUpkeep || !this.#retry) return
    if (this.#retry.isCompacted) this.#retry = null
    else this.#retry.isCompacted = true
  }

  /**
   * Chooses the next batch after a write has found no space. Votes and new entries go in batches of their own, so that
   * applied changes that do not fit hold up neither an election nor the deletion that makes room. A commit precedes
   * each flush, because LMDB reuses a page only two commits after freeing it.
   */
  #nextAfterFullDisk(raft: Raft, retry: Retry, tick: number, compactTo: number): BatchInProgress | null {
    if (retry.isCompacted) return { ...this.flush(this.state.largeEntry), isUpkeep: true }
    if (this.#isRetryDue(retry, tick)) return { batch: writeBatch({ compactTo }), isUpkeep: true }
    if (!raft.needsWrite) return null
    const { entries, state: persistent } = raft.beginWrite()
    return { batch: writeBatch({ entries, persistent }), hasCoreWrite: true }
  }

  #isRetryDue(retry: Retry, tick: number): boolean {
    const waited = tick - retry.failedAt
    if (waited >= retry.waitTicks) return true
    if (waited < DISK_FULL_RETRY_TICKS) return false
    const { memtables, largeEntry } = this.state
    const mayDelete = memtables.bytes < retry.memtableBytes || largeEntry?.index !== retry.largeEntry?.index
    return mayDelete || this.disk.room().keyBytes > 0
  }

  /**
   * Applies the rest of the log, except its configuration changes, and returns the next batch of a recovery. The last
   * such batch makes this server the only voter.
   */
  nextForRecovery(self: NodeId, term: number, onApplied: (entries: AppliedEntry[]) => void): BatchInProgress {
    const state = this.state
    while (!state.largeEntry && state.applied.index < this.disk.lastIndex())
      onApplied(state.apply(this.disk.lastIndex(), "skip"))
    if (state.largeEntry) return this.flush(state.largeEntry)
    return { batch: recoveryBatch(self, term, this.disk, state), isRecovery: true }
  }

  /** Returns a batch that writes the changes that are applied only in memory, then applies `largeEntry` on disk. */
  flush(largeEntry: Entry | null, batch: WriteBatch = writeBatch({})): BatchInProgress {
    const flushed = { ...batch, ...this.state.beginFlush() }
    if (largeEntry === null) return { batch: flushed }
    const large: LargeCommand = { entry: largeEntry, result: null }
    const largeCommand = this.state.largeCommand(largeEntry, (result) => {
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
    if (!this.state.hasUnflushed) return false
    // On a nearly full disk, flush at once: a deletion frees space only when it is flushed.
    if (this.disk.room().keyBytes < KEY_ROOM_MIN_BYTES) return true
    return this.state.hasMuchUnflushed || this.isFlushWanted || tick - this.lastAppliedAt >= MEMTABLE_FLUSH_TICKS
  }

  /** Returns the batch that replaces this server's state and log with the fetched snapshot. */
  #install(raft: Raft, installState: Stage): BatchInProgress {
    const { entries, state: persistent, snapshot } = raft.beginWrite()
    assert(snapshot !== null, "a fetched state is to be installed that the core has not accepted")
    const members = membersOfText(new TextDecoder().decode(snapshot.data))
    const at = { index: snapshot.index, term: snapshot.term }
    const batch = writeBatch({ installState, resetLogTo: at, entries, persistent, applied: at, members })
    return { batch, hasCoreWrite: true }
  }
}

// The code below decides when to compact the log. The log stays long enough for briefly offline servers to catch up,
// but is bounded if a server never returns.

/**
 * The log may take this much space even on a full disk. A restarted server needs these entries to catch up, since a
 * snapshot would not fit on its disk.
 */
const LOG_ON_FULL_DISK_BYTES = 1_048_576

/**
 * Returns the index up to which the next batch deletes log entries, or 0 to delete none. `flushedIndex` is the last
 * entry whose effects are on disk. The log is also kept smaller than the space that is left for keys; servers that lag
 * then fetch a snapshot.
 */
function compactionIndex(disk: RaftDisk, flushedIndex: number, replicatedIndex: number): number {
  const { logEntries, logBytes } = disk
  const before = disk.firstIndex() - 1
  const keeping = (bytes: number): number => {
    const kept = bytes === 0 ? 0 : Math.min(RAFT_LOG_KEPT_ENTRIES, Math.floor((bytes / logBytes) * logEntries))
    return Math.min(flushedIndex, disk.lastIndex() - kept, before + RAFT_COMPACT_SLICE_ENTRIES)
  }
  const allowedBytes = Math.max(disk.room().keyBytes, LOG_ON_FULL_DISK_BYTES)
  const forLength =
    logEntries > RAFT_LOG_MAX_ENTRIES || logBytes > RAFT_LOG_MAX_BYTES ? keeping(RAFT_LOG_KEPT_BYTES) : 0
  const forSpace = logBytes >= allowedBytes ? Math.min(keeping(allowedBytes / 2), replicatedIndex) : 0
  const to = Math.max(forLength, forSpace)
  return to > before ? to : 0
}
