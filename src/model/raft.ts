/** The Raft servers as `ovl raft ls` and `/api/v1/raft` show them, and the preview of a recovery. */
import * as z from "zod"

const raftServerViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** `ADDR:PORT` at which the source of the view reaches it, else the one that it advertises. */
  address: z.string(),
  /** Only while the source cannot connect to it directly: what was tried, with each result. */
  unreachable: z.string().optional(),
  /** Only then: the name of the server that relays, or its own if it opens the connections itself. */
  via: z.string().optional(),
  role: z.enum(["leader", "voter", "learner"]),
  /**
   * `waiting`: it has joined, but is not in the Raft configuration yet. `leaving`: its membership has ended, but it is
   * still in the Raft configuration. `unknown`: there is no leader that knows it.
   */
  state: z.enum(["alive", "failed", "waiting", "leaving", "unknown"]),
  /**
   * The last log entry known to be on its disk. This and the next three fields are null except in the leader's view.
   */
  match: z.int().nullable(),
  /** Number of log entries that it is behind the leader. */
  lag: z.int().nullable(),
  progress: z.enum(["probe", "replicate", "snapshot"]).nullable(),
  /** Milliseconds since it last answered the leader; 0 for the leader itself. */
  lastContactMs: z.number().nullable(),
  /** What its disk has no room for: users' keys, or the cluster's own records too. Only in the leader's view. */
  noRoomFor: z.enum(["keys", "records"]).optional(),
  /** What the cluster refuses because of its disk. */
  refuses: z.enum(["keys", "records"]).optional(),
  /** Only when it answers the leader but no longer stores changes: for how many milliseconds. */
  stalledMs: z.number().optional(),
  version: z.string(),
})
export type RaftServerView = z.infer<typeof raftServerViewSchema>

export type ServerReach = Partial<Pick<RaftServerView, "address" | "unreachable" | "via">>

export const raftViewSchema = z.object({
  /** Name of the server whose view this is: the leader, or without one the server that received the request. */
  source: z.string(),
  /** Name of the leader, or null. */
  leader: z.string().nullable(),
  term: z.int(),
  commit: z.int(),
  applied: z.int(),
  /** Sorted by name. */
  servers: z.array(raftServerViewSchema),
  /** URL of the store, unless it is embedded. The servers then need no quorum: a `voter` is one that may lead. */
  store: z.string().optional(),
})
export type RaftView = z.infer<typeof raftViewSchema>

/** The state of a server that could continue alone, to compare with that of the other remaining servers. */
export const recoveryPreviewSchema = z.object({
  /** Name of the server. */
  node: z.string(),
  /** The last entry in its log. The server with the highest (lastTerm, lastIndex) has the most data. */
  lastTerm: z.int(),
  lastIndex: z.int(),
  /** The last entry that it knows to be committed. Later entries are kept, committed or not. */
  commit: z.int(),
  /** Entries above `commit`. */
  undecided: z.int(),
  /** Milliseconds since its last contact with a leader; null: never. Writes acknowledged since then may be lost. */
  lastContactMs: z.number().nullable(),
  recoveryEpoch: z.int(),
  /** Names of the other servers, which would be removed. */
  removed: z.array(z.string()),
  /** Whether the recovery was carried out. */
  recovered: z.boolean(),
})
export type RecoveryPreview = z.infer<typeof recoveryPreviewSchema>
