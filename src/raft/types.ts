/**
 * Types of the Raft core: log entries, snapshots, configurations and server state. Names follow the Raft paper (Ongaro
 * and Ousterhout, 2014) and etcd's raft library, whose transcripts this core replays. "Thesis" in this folder is Diego
 * Ongaro's "Consensus: Bridging Theory and Practice" (2014); "section" and "figure" without it refer to the paper.
 * This folder is derived from etcd-io/raft (Copyright The etcd Authors, Apache-2.0): ported to TypeScript, and changed.
 * All numbers are integers below 2^53; `Infinity` stands for "no limit".
 */

/** A server's id: random and never reused. A server with a wiped disk is a new server, because its old votes are lost. */
export type NodeId = number

/** No server: no vote given, or no leader known. */
export const NONE: NodeId = 0
/** Ids of the driver's two threads: the one that writes the log, and the one that applies committed entries. */
export const APPEND_THREAD: NodeId = -1
export const APPLY_THREAD: NodeId = -2

/** Figure 4 of the paper, and the pre-candidate of section 9.6 of the thesis. */
export type Role = "follower" | "preCandidate" | "candidate" | "leader"

/** `EntryConfChange` holds one change, `EntryConfChangeV2` any number; both are decoded by `confchange/change.ts`. */
export type EntryType = "EntryNormal" | "EntryConfChange" | "EntryConfChangeV2"

/** A log entry. Immutable: log, messages and storage share the same object. */
export interface Entry {
  readonly term: number
  readonly index: number
  readonly type: EntryType
  readonly data: Uint8Array
}

/** A proposed entry; the leader assigns term and index. */
export interface Proposal {
  readonly type: EntryType
  readonly data: Uint8Array
}

/** Identifies an entry: two logs with the same term at an index are identical up to that index (section 5.3). */
export interface EntryId {
  readonly term: number
  readonly index: number
}

/** State that must be durable before the server acts on it (Figure 2, "persistent state"), and the commit index. */
export interface HardState {
  readonly term: number
  readonly vote: NodeId
  readonly commit: number
}

/** Volatile state, for information. */
export interface SoftState {
  readonly lead: NodeId
  readonly role: Role
}

/** A configuration as stored with a snapshot. `votersOutgoing` is empty unless the configuration is joint. */
export interface ConfState {
  readonly voters: readonly NodeId[]
  readonly votersOutgoing: readonly NodeId[]
  readonly learners: readonly NodeId[]
  readonly learnersNext: readonly NodeId[]
  readonly autoLeave: boolean
}

/** Replaces all entries up to and including `index` (section 7). */
export interface Snapshot {
  readonly index: number
  readonly term: number
  readonly confState: ConfState
  readonly data: Uint8Array
}

/** The response to `readIndex`: the read with the id `context` may be served once `index` is applied. */
export interface ReadState {
  readonly index: number
  readonly context: number
}

export const NO_DATA = new Uint8Array(0)
export const NO_MEMBERS: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

/** Why a call was refused. The state is unchanged when one of these is returned. */
export type Refusal =
  /** No leader is known. */
  | "noLeader"
  /** A leader is known, but proposal forwarding is disabled. */
  | "notForwarding"
  /** This leader has been removed from the cluster. */
  | "notMember"
  /** A leadership transfer is in progress. */
  | "transferring"
  /** The limit of uncommitted payload is reached. */
  | "uncommittedFull"
  /** The limit of unconfirmed reads is reached. */
  | "readsFull"
  /** A message type reserved for this server's own driver came from another source. */
  | "localMessage"
  /** A response came from a server that is not in the configuration. */
  | "unknownPeer"
  /** A message that no correct server can send. */
  | "malformed"
