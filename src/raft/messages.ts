/** The messages between servers. All releases exchange them, so their meanings are fixed (docs/development/internals/raft.md). */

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
      /** The term of the entry at `leaderCommit`, if known. Only drivers set and read it. */
      readonly commitTerm?: number
    }
  | {
      readonly type: "heartbeatResponse"
      readonly round: number
      /** Only drivers set and read it. */
      readonly room?: DiskRoom
    }
  | { readonly type: "timeoutNow" }
  | { readonly type: "readIndex"; readonly id: number }
  | { readonly type: "readIndexResponse"; readonly id: number; readonly index: number }

/** `server` has had the committed entries up to `index` on its disk. */
export interface Acknowledgement {
  readonly server: NodeId
  readonly index: number
}

/** How much more a server's disk can store. */
export interface DiskRoom {
  /** For users' keys, which leave a reserve. */
  readonly keyBytes: number
  /** For the cluster's own records. */
  readonly recordBytes: number
  /** Other files than the store's have filled the disk. */
  readonly isCrowded: boolean
}

export type Message = MessageBody & {
  readonly from: NodeId
  readonly to: NodeId
  /** The sender's term. A request for a pre-vote and its grant name the proposed term; `readIndex` has 0. */
  readonly term: number
  /** In heartbeats and in the messages of elections. Only drivers set and read it. */
  readonly acknowledged?: Acknowledgement
}

export type MessageOf<T extends Message["type"]> = Extract<Message, { readonly type: T }>
