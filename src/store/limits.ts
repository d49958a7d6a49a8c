/** Limits that several parts of the store share. Those of a single file are in that file. */

/** Keys that a command deletes or restores before the event loop gets a turn. A large value counts as several. */
export const DELETE_SLICE_KEYS = 1_024
/** Size of all log entries and commands in one disk commit. */
export const COMMIT_BATCH_MAX_BYTES = 8_388_608
/** Size of the entries that are applied before their results are reported. */
export const APPLY_MAX_BYTES = 16_777_216
/** Log entries in one disk commit. */
export const COMMIT_BATCH_MAX_COMMANDS = 256
/** Size of the write-ahead file, which is part of the data format. STORE_RESERVE_BYTES has room for its content. */
export const WRITE_AHEAD_BYTES = 1_048_576
/** Users' keys are refused when there is less room than their largest value takes in the log and in the state. */
export const KEY_ROOM_MIN_BYTES = 1_114_112
/** Events that the history of watches keeps. A command that changes more keys ends all watches with `compacted`. */
export const WATCH_HISTORY_MAX_EVENTS = 16_384
/** Watches, and waits: more than the blocking queries of all tenants need together. */
export const WATCHERS_MAX = 180_000
/** Length of a lease or session id. */
export const LEASE_ID_MAX_BYTES = 128
/** Sessions in the store. A tenant within its share may exceed it. */
export const SESSIONS_MAX = 100_000
/** Interval of `RaftDriver.tick`. */
export const RAFT_TICK_MS = 50
/** Interval between writes while the disk is full. */
export const DISK_FULL_RETRY_TICKS = 10
/**
 * Unflushed changes in memtables: more rows are written with the next commit, and any after so many ticks without a
 * command.
 */
export const MEMTABLE_MAX_ROWS = 4_096
export const MEMTABLE_FLUSH_TICKS = 10
/** A log with more than MAX entries is compacted, in slices, until it has KEPT entries behind the flushed ones. */
export const RAFT_LOG_MAX_ENTRIES = 20_000
export const RAFT_LOG_KEPT_ENTRIES = 10_000
export const RAFT_COMPACT_SLICE_ENTRIES = 512
/** The same by size. KEPT is enough for a server that was offline for a while. */
export const RAFT_LOG_MAX_BYTES = 67_108_864
export const RAFT_LOG_KEPT_BYTES = 33_554_432
/** States pinned for other servers, and how long one stays pinned after it was last read. */
export const RAFT_SNAPSHOTS_MAX = 4
export const RAFT_SNAPSHOT_IDLE_TICKS = 200
/** Chunk in which a snapshot file is written and checked. */
export const SNAPSHOT_CHUNK_BYTES = 65_536
/** A snapshot to restore goes through the log in pieces: size of a piece, and number of pieces. */
export const RESTORE_PIECE_MAX_BYTES = 524_288
export const RESTORE_PIECES_MAX = 8_192
