/**
 * The result of an applied command: for its proposer, for watches and blocking queries, and for the timers of leases.
 */
import type { Entry, Session, WatchEvent } from "../store.ts"
import type { KeySizes } from "./key-sizes.ts"
import type { Problem } from "./verbs.ts"

/**
 * The outcome of a command. A transaction first checks all conditions, then the leases that its operations name, and
 * only then performs the operations.
 */
export type Outcome =
  | { type: "done"; changed: number[] }
  | { type: "compare_failed"; failed: number }
  | { type: "lease_unknown"; lease: string }
  | { type: "kv"; results: { index: number; entry: Entry }[]; problems: Problem[] }
  | { type: "session_exists" }
  | { type: "session"; session: Session }
  /** Pieces of the snapshot are missing, because another restore replaced them. */
  | { type: "pieces_lost" }
  /** The pieces are complete but not a valid snapshot. */
  | { type: "snapshot_invalid"; why: string }

/** A lease or session that was granted, changed or ended. */
export interface LeaseChange {
  id: string
  isSession: boolean
  /** The lease's present terms; null if it has ended. A `ttlMs` of 0 never expires. */
  current: { ttlMs: number; grantRevision: number } | null
}

export interface AppliedCommand {
  /** The revision of the change; the present revision if nothing changed. */
  revision: number
  changed: boolean
  outcome: Outcome
  /** The changed keys, each once, with their final value. */
  events: WatchEvent[]
  /** True if more than WATCH_HISTORY_MAX_EVENTS keys changed. `events` is then empty, and watches must read again. */
  isBulk: boolean
  /** How much the keys directly in each folder below `kv/` have grown or shrunk; null if none has changed. */
  growth: Map<string, KeySizes> | null
  leaseChanges: LeaseChange[]
  /** Keys released by sessions that ended, with the time for which they cannot be locked. */
  released: { key: string; lockDelayMs: number }[]
}
