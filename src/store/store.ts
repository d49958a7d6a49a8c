/**
 * The key-value store: one revision for all changes, transactions with conditions, ranges, watches and leases as in
 * etcd, and sessions, transaction verbs and blocking queries as in Consul. Callers cannot tell a single server from a
 * replicated store.
 *
 * A key is a byte string: a JavaScript string of which each character is one byte (0-255), so that strings compare like
 * their bytes. An ASCII key is written as it is.
 */
import type { OvlError } from "../base/errors.ts"
import type { StoredUsage } from "../model/tenants/tenant.ts"

export interface Entry {
  key: string
  value: Uint8Array
  /** Consul's flags: an unsigned 64-bit number that the store does not interpret. */
  flags: bigint
  createRevision: number
  modRevision: number
  /** How often a session has locked the key, as in Consul. */
  lockIndex: number
  /** Id of the lease or session that holds the key. */
  lease: string | null
}

/** A condition on a key, a lease or a prefix. `modRevision` 0: the key does not exist. */
export type Compare =
  | { key: string; modRevision: number }
  | { key: string; exists: boolean }
  | { lease: string; exists: boolean }
  /** A condition on whether any key has the prefix. */
  | { prefix: string; isEmpty: boolean }

export type Operation =
  /**
   * Writes a key. `flags` default to 0. An undefined `lease` keeps the present lease, and null removes it. Writing the
   * same value again changes nothing.
   */
  | { op: "put"; key: string; value: Uint8Array; flags?: bigint; lease?: string | null }
  | { op: "delete"; key: string }
  /** Deletes the keys with this prefix, except those that begin with one of `except`. */
  | { op: "deletePrefix"; prefix: string; except?: string[] }
  /** Ends the sessions of the node that have one of the checks. */
  | { op: "endSessions"; node: string; checks: string[] }

/** If all conditions hold, all operations are done in one revision; otherwise none. */
export interface Transaction {
  compare?: Compare[]
  operations: Operation[]
}

export interface TransactionResult {
  succeeded: boolean
  /** The revision of the change; the present revision if nothing changed. */
  revision: number
  /** Index of the first condition that does not hold; -1 on success. */
  failed: number
  /** Number of keys that each operation changed. */
  changed: number[]
}

export interface Range {
  entries: Entry[]
  /** Whether more keys follow the last entry. */
  more: boolean
  /** The store's revision at the time of reading. */
  revision: number
}

export interface WatchEvent {
  key: string
  /** The key's new entry, or null if the key was deleted. */
  entry: Entry | null
}

/** All events of one revision with the watched prefix. */
export interface WatchBatch {
  revision: number
  events: WatchEvent[]
}

export interface Watch {
  close(): void
}

export interface Lease {
  id: string
  ttlMs: number
}

/** A Consul session. The caller chooses the id, a UUID. */
export interface SessionSpec {
  id: string
  name: string
  /** Name of the node that the session belongs to, for `invalidateNode`. */
  node: string
  /** What happens to the keys that the session holds when it ends. */
  behavior: "release" | "delete"
  /**
   * Lock-delay: how long the keys that the session held cannot be locked after its end. At most
   * SESSION_LOCK_DELAY_MAX_MS.
   */
  lockDelayMs: number
  /** The TTL as the client wrote it; not interpreted. */
  ttl: string
  /** The session's TTL in milliseconds. 0 means that the session does not expire. */
  ttlMs: number
  /** IDs of checks of the node. A session with `serfHealth` ends when its node fails. */
  checks: string[]
  /** The entries of `checks` that the client gave as `ServiceChecks`. */
  serviceChecks?: string[]
  /** The tenant that owns the session. */
  tenant?: string
}

export interface NewSession extends SessionSpec {
  /** How many sessions the session's tenant may have once the store has SESSIONS_MAX. */
  share?: number
}

export interface Session extends SessionSpec {
  createRevision: number
  modRevision: number
}

/**
 * The verbs of Consul's transactions. `index` is a `modRevision`. The single-key calls PUT, `?cas`, `?acquire`,
 * `?release`, DELETE, `?cas` and `?recurse` are `set`, `cas`, `lock`, `unlock`, `delete`, `delete-cas` and
 * `delete-tree`; they answer `false` for a problem for which `isRefusal` is true.
 */
export type KvVerb =
  | { verb: "set"; key: string; value: Uint8Array; flags: bigint }
  | { verb: "cas"; key: string; value: Uint8Array; flags: bigint; index: number }
  | { verb: "lock" | "unlock"; key: string; value: Uint8Array; flags: bigint; session: string }
  | { verb: "delete" | "get" | "get-or-empty" | "check-not-exists"; key: string }
  /** Reads the keys that begin with `key`, except those that begin with one of `except`. */
  | { verb: "get-tree"; key: string; except?: string[] }
  | { verb: "delete-cas" | "check-index"; key: string; index: number }
  /** Deletes the keys that begin with `key`, except those that begin with one of `except`. */
  | { verb: "delete-tree"; key: string; except?: string[] }
  | { verb: "check-session"; key: string; session: string }

export type KvProblemCode =
  /** `cas`, `delete-cas`: the key has another index. */
  | "stale"
  /**
   * `lock`: another session holds the key (`held`), or the key is in the lock-delay of an ended session (`delayed`).
   */
  | "held"
  | "delayed"
  /** `unlock`: the session does not hold the key. */
  | "not_held"
  /** `get`, `check-index`, `check-session`: the key does not exist. */
  | "key_missing"
  /** `check-not-exists`: the key exists. */
  | "key_exists"
  /** `check-session`, `check-index`: the session or index differs. */
  | "mismatch"
  /**
   * `lock`, `unlock`: no session was given (`session_missing`). `lock`: the session does not exist (`session_unknown`).
   */
  | "session_missing"
  | "session_unknown"
  /** The verb requires a key, and the key is empty after `root`. */
  | "key_empty"
  /** `get`, `get-tree`: the results exceed KV_RESULT_MAX_BYTES. */
  | "too_large"

export interface KvProblem {
  /** Index of the verb, from 0. */
  index: number
  code: KvProblemCode
  /** Consul's message, word for word, because clients match it. Keys in it are without `root`. */
  what: string
}

/** Whether Consul's single-key calls answer this problem with `false` instead of an error. */
export function isRefusal(code: KvProblemCode): boolean {
  return code === "stale" || code === "held" || code === "delayed" || code === "not_held"
}

export interface KvOptions {
  /** Common prefix of all keys that Consul's messages must not show. */
  root?: string
  /**
   * The most bytes of the names and values of keys, by a tenant's name or by a folder such as `networks/red/`. A leader
   * of 0.6.0 ignores the folders.
   */
  quotas?: ReadonlyMap<string, number>
}

/**
 * The result of a transaction of verbs. `results` has one entry for each verb, in order, except `delete`, `delete-cas`,
 * `delete-tree` and `check-not-exists`, which have none, and `get-tree`, which has one for each key. Only `get`,
 * `get-or-empty` and `get-tree` return values. For a missing key `get-or-empty` returns revisions 0.
 */
export type KvResult =
  | { ok: true; revision: number; results: { index: number; entry: Entry }[] }
  /** A failed transaction lists every verb that failed. Nothing was changed. */
  | { ok: false; revision: number; problems: KvProblem[] }

/** What a blocking query waits for: one key, any key with a prefix, one session, or any session. */
export type WaitTarget = { key: string } | { prefix: string } | { session: string } | { sessions: true }

export interface Wait {
  cancel(): void
}

export interface KeyNames {
  /** Keys, and key prefixes that end with the separator, in byte order without duplicates. */
  names: string[]
  /** Whether more names follow the last one. */
  more: boolean
  revision: number
}

export interface PageOptions {
  after?: string
  limit?: number
  /** The keys to return. Keys outside the scope are skipped without being read. */
  scope?: KeyScope
}

/** Read operations, of the present state (`Store`) or of one revision (`View`). */
export interface StoreReads {
  /** The latest revision that reads show. It is committed and never goes back. */
  readonly revision: number
  get(key: string): Entry | undefined
  /** Returns at most `limit` entries with the prefix, in byte order, after the key `after`. */
  range(prefix: string, options?: PageOptions): Range
  /**
   * Returns keys with the prefix, each cut after the first `separator` that follows the prefix ("" cuts nothing). Keys
   * below a cut name are skipped without being read. `after`: a name that an earlier call returned.
   */
  keys(prefix: string, separator: string, options?: PageOptions): KeyNames
  /**
   * The last revision that changed or deleted a key with the prefix; 0 if there was none. After TOMBSTONES_MAX later
   * deletions it may be higher than exact, but it never goes back.
   */
  lastChange(prefix: string): number
  session(id: string): Session | undefined
  /**
   * Returns all sessions, or the sessions of one node (ignoring case), in the order of their ids. Leases are not
   * included.
   */
  sessions(node?: string): Session[]
  /**
   * Returns the sessions of a tenant in the order of their ids. For undefined, returns the sessions without a tenant.
   */
  sessionsOfTenant(tenant: string | undefined): Session[]
  /** Returns the sessions whose id begins with the prefix, in the order of their ids. */
  sessionsWithPrefix(prefix: string): Session[]
  /** The last revision that changed a session; 0 if there was none. */
  lastSessionChange(): number
  /** Like `kv`, for verbs that only read or check; needs no commit. Throws `store_invalid` for other verbs. */
  read(verbs: KvVerb[], options?: KvOptions): KvResult
}

/**
 * The state of one revision, for reading in pages. It keeps freed disk space from being reused, so close it soon. After
 * STORE_VIEW_IDLE_MS without a read, and after the store was closed, reads throw `view_expired` (unavailable).
 */
export interface View extends StoreReads {
  close(): void
}

/** The keys that begin with one of `areas`, but with none of `except`. */
export interface KeyScope {
  areas: string[]
  except?: string[]
}

/** The keys that a snapshot contains or a restore replaces. Sessions are always included, leases never. */
export type SnapshotScope = KeyScope

export interface SnapshotExport {
  revision: number
  /** The snapshot file in chunks of limited size, read from disk on demand. Call `return()` to stop early. */
  chunks: AsyncGenerator<Uint8Array, void, void>
}

export interface SnapshotInfo {
  /** Revision and time (milliseconds since the epoch) of the snapshot. */
  revision: number
  time: number
  scope: SnapshotScope
  keys: number
  sessions: number
  /** Size of the file. */
  bytes: number
}

/** Leader and progress, for `ovl status` and Consul's /v1/status. */
export interface StoreStatus {
  /** Whether this server is the leader. */
  leader: boolean
  term: number
  index: number
  /** Whether any leader is known, and the milliseconds since its last message: 0 on the leader itself. */
  knownLeader: boolean
  lastContactMs: number
}

export interface Store extends StoreReads {
  status(): StoreStatus
  /**
   * Resolves when reads show every write that was acknowledged before the call, on any server: Consul's `consistent`
   * mode.
   */
  barrier(): Promise<void>
  /**
   * Resolves with true when reads show `revision`, with false after `timeoutMs` or when the store is closed. On the
   * leader every acknowledged revision is shown at once; other servers may be behind.
   */
  reached(revision: number, timeoutMs: number): Promise<boolean>
  /**
   * Opens a view of the present state. `share` names the group of callers whose allowance the view counts against, by
   * default the administrators. Throws `store_busy` if that group has too many open views.
   */
  view(share?: string): View
  /**
   * Resolves when the change is committed. Rejects with `store_busy` (queue full), `store_full` (no disk space;
   * deletions still work), `store_failed`, `store_closed`, `lease_unknown` (an operation names a missing lease),
   * `store_invalid`, `value_too_large` or `transaction_too_large`; then nothing was changed. The caller must not modify
   * the values until then.
   */
  transact(transaction: Transaction): Promise<TransactionResult>
  /**
   * Evaluates Consul's verbs in order, each on the effects of those before it. Without a problem all changes are made
   * in one revision, otherwise none. Rejects like `transact`, and with `quota_exceeded` (conflict) if they make a tenant's
   * keys grow beyond its quota. For verbs that only read, `read` is cheaper.
   */
  kv(verbs: KvVerb[], options?: KvOptions): Promise<KvResult>
  /**
   * Returns the number and size of the keys below `kv/tenants/<tenant>/`, and the number of the tenant's sessions. Only
   * the first call reads the keys.
   */
  usageOf(tenant: string): Promise<StoredUsage>
  /**
   * Calls `onBatch` once for each revision after `fromRevision` that touches the prefix, in order and without gaps.
   * Calls `onEnd` with `compacted` if the history does not reach back so far, after a restore, and after a change of
   * more than WATCH_HISTORY_MAX_EVENTS keys: then read the range again and watch from its revision. Calls it with
   * `store_closed` when the store is closed. Neither is called before `watch` has returned or after `close`.
   */
  watch(
    prefix: string,
    fromRevision: number,
    onBatch: (batch: WatchBatch) => void,
    onEnd: (error: OvlError) => void,
  ): Watch
  /**
   * Calls `wake` once, at the next change of the target, at a restore, or when the store is closed; not before this
   * returns, nor after `cancel`. Changes since a read in the same turn of the event loop are not missed. Throws
   * `store_busy` if there are already WATCHERS_MAX waits.
   */
  waitFor(target: WaitTarget, wake: () => void): Wait
  /**
   * Grants a lease. It expires between one and two `ttlMs` after its last renewal, and deletes its keys in one
   * revision. Granting an existing lease renews it with the new `ttlMs`. After a restart or a change of the leader it
   * has its full time again. Rejects with `lease_invalid`, and like `transact`.
   */
  grantLease(id: string, ttlMs: number): Promise<Lease>
  /** Restarts a lease's TTL. Rejects with `lease_unknown` (not_found). */
  renewLease(id: string): Promise<Lease>
  /**
   * Renews many leases with one confirmation of the leadership, and returns the ids of unknown leases. The call is not
   * forwarded to the leader.
   */
  renewLeases(ids: readonly string[]): Promise<string[]>
  /** Lets leases expire `ms` later, unless they are renewed before. Does nothing on a server that does not lead. */
  extendLeases(ids: Iterable<string>, ms: number): void
  /** Ends a lease and deletes its keys. Does nothing if it does not exist. */
  revokeLease(id: string): Promise<void>
  /** Returns all leases. Sessions are not included. */
  leases(): Lease[]
  /**
   * Creates a session. With a `ttlMs` it expires like a lease. When it ends - by expiry, `destroySession` or
   * `invalidateNode` - its keys are released (value and lockIndex stay) or deleted in one revision, and cannot be
   * locked for `lockDelayMs`. Only the present leader knows of lock-delays. Rejects with `session_exists` (conflict),
   * `session_invalid`, `store_busy` (SESSIONS_MAX), and like `transact`.
   */
  createSession(spec: NewSession): Promise<Session>
  /** Ends a session. Does nothing if the session does not exist. */
  destroySession(id: string): Promise<void>
  /** Restarts a session's TTL, without a write. Rejects with `session_unknown` (not_found). */
  renewSession(id: string): Promise<Session>
  /** Ends the sessions of a failed node that have the check `serfHealth`, in one revision. Returns their number. */
  invalidateNode(node: string): Promise<number>
  /** Starts a snapshot of the present state. Later writes are not in it. Throws `store_busy` like `view`. */
  exportSnapshot(scope: SnapshotScope): SnapshotExport
  /**
   * Replaces the keys in `scope`, and all sessions, by those of the snapshot, in one revision above the present one and
   * the snapshot's. Changed keys get it as `modRevision`. The whole file is checked first; after an error nothing has
   * changed. Wakes all blocking queries and ends all watches with `compacted`. Rejects with `snapshot_invalid`
   * (invalid: damaged, truncated, not a snapshot, or without all areas of the scope), and like `transact`.
   */
  importSnapshot(chunks: AsyncIterable<Uint8Array>, scope: SnapshotScope): Promise<SnapshotInfo>
  /** Completes accepted writes and refuses new ones. */
  close(): Promise<void>
}
