/** The Raft servers as `ovl raft ls` and `/api/v1/raft` show them, and the preview of a recovery. */
import * as z from "zod"

const raftServerViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  /**
   * The `ADDR:PORT` at which the server that produced the view reaches this server, or else the address that this
   * server advertises.
   */
  address: z.string(),
  /** The `ADDR:PORT` of the server's public and further addresses, if it has any. */
  otherAddresses: z.array(z.string()).optional(),
  /**
   * The addresses that were tried, each with its result. Present only while the server that produced the view cannot
   * connect to this server directly.
   */
  unreachable: z.string().optional(),
  /**
   * Present only with `unreachable`: the name of the server that relays to this server, or this server's own name if it
   * opens the connections itself.
   */
  via: z.string().optional(),
  role: z.enum(["leader", "voter", "learner"]),
  /**
   * The server's state. `waiting`: it has joined, but is not in the Raft configuration yet. `leaving`: it has left the
   * cluster, but is still in the Raft configuration. `unknown`: there is no leader that knows its state.
   */
  state: z.enum(["alive", "failed", "waiting", "leaving", "unknown"]),
  /**
   * The last log entry known to be on the server's disk. This and the next three fields are null except in the leader's
   * view.
   */
  match: z.int().nullable(),
  /** Number of log entries that the server is behind the leader. */
  lag: z.int().nullable(),
  progress: z.enum(["probe", "replicate", "snapshot"]).nullable(),
  /** Milliseconds since the server last answered the leader; 0 for the leader itself. */
  lastContactMs: z.number().nullable(),
  /**
   * What the server's disk has no room for: users' keys, or the cluster's own records too. Present only in the leader's
   * view.
   */
  noRoomFor: z.enum(["keys", "records"]).optional(),
  /** The kind of writes that the cluster refuses because this server's disk is full. */
  refuses: z.enum(["keys", "records"]).optional(),
  /**
   * Milliseconds for which the server has stored no change. Present only if it answers the leader but no longer stores
   * changes.
   */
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
  /** The Raft servers, sorted by name. */
  servers: z.array(raftServerViewSchema),
  /**
   * The URL of etcd, unless the store is embedded. With etcd the servers need no quorum, and a `voter` is a server that
   * may become leader.
   */
  store: z.string().optional(),
})
export type RaftView = z.infer<typeof raftViewSchema>

/** The state of a server that could continue alone, to compare with that of the other remaining servers. */
export const recoveryPreviewSchema = z.object({
  /** Name of the server. */
  node: z.string(),
  /**
   * The term and index of the last entry in the server's log. The server with the highest (lastTerm, lastIndex) has the
   * most data.
   */
  lastTerm: z.int(),
  lastIndex: z.int(),
  /** The last entry that the server knows to be committed. A recovery keeps later entries too, committed or not. */
  commit: z.int(),
  /** The number of log entries above `commit`. */
  undecided: z.int(),
  /**
   * Milliseconds since the server's last contact with a leader, or null if it never had any. Writes acknowledged since
   * then may be lost.
   */
  lastContactMs: z.number().nullable(),
  recoveryEpoch: z.int(),
  /** Names of the other servers, which would be removed. */
  removed: z.array(z.string()),
  /** Whether the recovery was carried out. */
  recovered: z.boolean(),
})
export type RecoveryPreview = z.infer<typeof recoveryPreviewSchema>
