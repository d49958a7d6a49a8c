/**
 * The messages between servers. All releases exchange them, so their meanings are fixed
 * (docs/development/internals/raft.md).
 */

import type { Entry, EntryId, NodeId, Snapshot } from "./types.ts"

export type MessageBody =
  | {
      readonly type: "appendEntries"
      readonly previous: EntryId
      readonly entries: readonly Entry[]
      readonly leaderCommit: number
    }
  | { readonly type: "appendAccepted"; readonly matchIndex: number }
  | { readonly type: "appendRejected"; readonly previousIndex: number; readonly hint: EntryId }
  | { readonly type: "requestVote"; readonly lastEntry: EntryId; readonly isTransfer: boolean }
  | { readonly type: "voteResponse"; readonly isGranted: boolean }
  | { readonly type: "requestPreVote"; readonly lastEntry: EntryId }
  | { readonly type: "preVoteResponse"; readonly isGranted: boolean }
  | { readonly type: "installSnapshot"; readonly snapshot: Snapshot }
  | {
      readonly type: "heartbeat"
      readonly leaderCommit: number
      readonly round: number
      /** The term of the entry at `leaderCommit`, if known. Only the core's driver sets and reads this field. */
      readonly commitTerm?: number
      /** Announces the slow pace of an idle leader. Only the core's driver sets and reads this field. */
      readonly isSlow?: true
    }
  | {
      readonly type: "heartbeatResponse"
      readonly round: number
      /** The free space on the follower's disk. Only the core's driver sets and reads this field. */
      readonly room?: DiskRoom
      /** Says that the follower understands `isSlow`. Only the core's driver sets and reads this field. */
      readonly acceptsSlow?: true
    }
  | { readonly type: "timeoutNow" }
  | { readonly type: "readIndex"; readonly id: number }
  | { readonly type: "readIndexResponse"; readonly id: number; readonly index: number }

/** The fact that `server` has had the committed entries up to `index` on its disk. */
export interface Acknowledgement {
  readonly server: NodeId
  readonly index: number
}

/** How much more a server's disk can store. */
export interface DiskRoom {
  /** The bytes available for users' keys, which must leave a reserve free. */
  readonly keyBytes: number
  /** The bytes available for the cluster's own records. */
  readonly recordBytes: number
  /** True if files other than the store's have filled the disk. */
  readonly isCrowded: boolean
}

export type Message = MessageBody & {
  readonly from: NodeId
  readonly to: NodeId
  /** The sender's term. A request for a pre-vote and its grant name the proposed term; `readIndex` has 0. */
  readonly term: number
  /**
   * How much of the committed log a server is known to have stored. Heartbeats and election messages carry this field,
   * and only the core's driver sets and reads it.
   */
  readonly acknowledged?: Acknowledgement
}

export type MessageOf<T extends Message["type"]> = Extract<Message, { readonly type: T }>
