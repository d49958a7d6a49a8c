/**
 * Read requests on a leader (Ongaro's thesis, 6.4). The answer is a log index; the caller reads once that is applied.
 */
import { type Message, message } from "./message.ts"
import type { Raft } from "./raft.ts"
import { broadcastHeartbeat, committedInOwnTerm } from "./replication.ts"
import { NONE, type Refusal } from "./types.ts"

/**
 * Accepts a read. It waits until the leader has committed an entry of its own term, because the commit index may be
 * outdated before. That holds for a single voter too: after a restart its stored commit index may be lower than what it
 * has acknowledged (etcd answers at once there).
 */
export function readAsLeader(raft: Raft, request: Message): Refusal | undefined {
  if (raft.pendingReads.length + raft.readOnly.count >= raft.config.maxReads) return "readsFull"
  if (committedInOwnTerm(raft)) confirm(raft, [request])
  else raft.pendingReads.push(request)
  return undefined
}

/** Called when the commit index has advanced: continues the pending reads once an entry of this term is committed. */
export function releasePendingReads(raft: Raft): void {
  if (raft.pendingReads.length === 0 || !committedInOwnTerm(raft)) return
  const requests = raft.pendingReads
  raft.pendingReads = []
  confirm(raft, requests)
}

/** Starts the heartbeats that show that this server still leads. */
function confirm(raft: Raft, requests: readonly Message[]): void {
  const { committed } = raft.log
  if (raft.config.readOnly === "leaseBased") {
    for (const request of requests) answer(raft, request, committed)
    return
  }
  for (const request of requests) raft.readOnly.add(request, committed)
  raft.readOnly.acknowledge(raft.id, raft.readOnly.context())
  // With a single voter the quorum is complete.
  answerConfirmed(raft)
  if (raft.readOnly.count > 0) broadcastHeartbeat(raft)
}

/** Answers confirmed reads; called after a heartbeat response and after a configuration change. */
export function answerConfirmed(raft: Raft): void {
  for (const { request, index } of raft.readOnly.advance(raft.tracker.configuration.voters))
    answer(raft, request, index)
}

function answer(raft: Raft, request: Message, index: number): void {
  if (request.from === NONE || request.from === raft.id) raft.readStates.push({ index, context: request.context })
  else raft.send(message("MsgReadIndexResp", request.from, { index, context: request.context }))
}
