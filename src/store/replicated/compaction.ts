/**
 * Decides when to compact the log: it stays long enough for briefly offline servers to catch up, but bounded if one
 * never returns.
 */
import {
  RAFT_COMPACT_SLICE_ENTRIES,
  RAFT_LOG_KEPT_BYTES,
  RAFT_LOG_KEPT_ENTRIES,
  RAFT_LOG_MAX_BYTES,
  RAFT_LOG_MAX_ENTRIES,
} from "../limits.ts"
import type { RaftDisk } from "./raft-disk.ts"

/**
 * The index up to which the next batch deletes log entries; 0 if it should not. `flushedIndex`: the last entry whose
 * effects are on disk. On a full disk the log keeps no applied entry; servers that lag then fetch the whole state.
 */
export function compactionIndex(disk: RaftDisk, flushedIndex: number): number {
  const { logEntries, logBytes } = disk
  const before = disk.firstIndex() - 1
  const full = disk.fullDiskError() !== null
  if (!full && logEntries <= RAFT_LOG_MAX_ENTRIES && logBytes <= RAFT_LOG_MAX_BYTES) return 0
  const kept = full ? 0 : Math.min(RAFT_LOG_KEPT_ENTRIES, Math.floor((RAFT_LOG_KEPT_BYTES / logBytes) * logEntries))
  const to = Math.min(flushedIndex, disk.lastIndex() - kept, before + RAFT_COMPACT_SLICE_ENTRIES)
  return to > before ? to : 0
}
