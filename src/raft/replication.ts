/** Replication from the leader to the other members: appends, snapshots, heartbeats, and committing. */
import { assert } from "../base/assert.ts"
import { payloadBytes } from "./log/entries.ts"
import { message } from "./message.ts"
import type { Raft } from "./raft.ts"
import type { Progress } from "./tracker/progress.ts"
import type { ConfState, NodeId } from "./types.ts"

/**
 * Sends one append, or a snapshot when the entries that the follower needs are compacted. `sendIfEmpty` also sends an
 * append without entries, which transports the commit index or probes. False when nothing was sent.
 */
export function maybeSendAppend(raft: Raft, to: NodeId, sendIfEmpty: boolean): boolean {
  const progress = raft.tracker.get(to)
  assert(progress !== undefined, "append to a server that is not a member", to)
  if (progress.isPaused()) return false
  const prev = progress.next - 1
  const logTerm = raft.log.term(prev)
  if (logTerm === undefined) return maybeSendSnapshot(raft, to, progress)
  // With a full window an empty append is sent: its response shows whether the whole window was lost.
  const full = progress.state === "replicate" && progress.inflights.full()
  const entries = full ? [] : raft.log.entries(progress.next, raft.config.maxBytesPerMessage)
  if (entries === undefined) return maybeSendSnapshot(raft, to, progress)
  if (entries.length === 0 && !sendIfEmpty) return false
  const commit = raft.log.committed
  raft.send(message("MsgApp", to, { index: prev, logTerm, entries, commit }))
  progress.sentEntries(entries.length, payloadBytes(entries))
  progress.sentCommit(commit)
  return true
}

/**
 * Section 7. Not for an inactive server: a snapshot is expensive, and the server may be permanently gone. Not with a
 * snapshot from before the server became a member either: the server would ignore it.
 */
function maybeSendSnapshot(raft: Raft, to: NodeId, progress: Progress): boolean {
  if (!progress.recentActive) return false
  const snapshot = raft.log.snapshot()
  if (snapshot === undefined) return false
  assert(snapshot.index > 0, "the log is compacted but there is no snapshot")
  if (!isMember(snapshot.confState, to)) return false
  progress.becomeSnapshot(snapshot.index)
  raft.logEvent("info", `${raft.id} sends ${to} the snapshot at ${snapshot.index}`)
  raft.send(message("MsgSnap", to, { snapshot }))
  return true
}

/** `learnersNext` needs no check: those servers are outgoing voters. */
export function isMember({ voters, votersOutgoing, learners }: ConfState, id: NodeId): boolean {
  return voters.includes(id) || votersOutgoing.includes(id) || learners.includes(id)
}

/** Sends an append to every other member, learners included. */
export function broadcastAppend(raft: Raft): void {
  for (const id of raft.tracker.ids) if (id !== raft.id) maybeSendAppend(raft, id, true)
}

/**
 * Heartbeats carry the commit index only as far as the follower's log is known to match: its later entries may be those
 * of another leader.
 */
export function broadcastHeartbeat(raft: Raft): void {
  const context = raft.readOnly.context()
  for (const id of raft.tracker.ids) {
    if (id === raft.id) continue
    const progress = raft.tracker.get(id)!
    const commit = Math.min(progress.match, raft.log.committed)
    raft.send(message("MsgHeartbeat", id, { commit, context }))
    progress.sentCommit(commit)
  }
}

/** Section 5.4.2: commits what a quorum has, if it is of the leader's own term. Returns whether the index advanced. */
export function maybeCommit(raft: Raft): boolean {
  return raft.log.maybeCommit(raft.tracker.committed(), raft.term)
}

/** Whether an entry of this leader's term is committed: only then is its commit index up to date (thesis 6.4). */
export function committedInOwnTerm(raft: Raft): boolean {
  return raft.log.term(raft.log.committed) === raft.term
}
