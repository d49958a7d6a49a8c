/** What the daemon connects to its peer connections: Raft messages, and the transfer of whole states. */
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"

/** A part of a server's state, sent to a server that lags too far for the log. */
export interface SnapshotChunk {
  readonly bytes: Uint8Array
  /** Cursor of the next chunk; null after the last one. */
  readonly next: string | null
}

/** Ids in messages are Raft ids (`raftIdOf`). Every method may be called at any time, also after the store was closed. */
export interface ReplicationTransport {
  readonly self: NodeId
  /** Takes a message of another server. The caller has checked the sender's certificate against `message.from`. */
  receive(message: Message): void
  /** Sets the function that sends messages. Messages before that are lost, which Raft allows. */
  setSend(send: (messages: readonly Message[]) => void): void
  /** Sets the function that requests a chunk of another server's state. `cursor` is "" for the first. */
  setFetch(fetch: (from: NodeId, index: number, cursor: string) => Promise<SnapshotChunk>): void
  /** Answers another server's `fetch`. Throws `snapshot_expired` (not_found) if the state is no longer pinned. */
  snapshotChunk(index: number, cursor: string): Promise<SnapshotChunk>
  /** Messages to this server were lost. */
  unreachable(id: NodeId): void
  /** The leader's host reset its connection: a new election need not wait for the election timeout. */
  leaderReset(): void
}
