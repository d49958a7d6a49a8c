/** Messages handled by a leader. */
import { releasePendingReads, answerConfirmed, readAsLeader } from "./reads.ts"
import { type Message, message } from "./message.ts"
import { proposeAsLeader } from "./proposals.ts"
import type { Raft } from "./raft.ts"
import { broadcastAppend, broadcastHeartbeat, maybeCommit, maybeSendAppend } from "./replication.ts"
import type { Progress } from "./tracker/progress.ts"
import { NONE, type Refusal } from "./types.ts"

export function stepLeader(raft: Raft, m: Message): Refusal | undefined {
  switch (m.type) {
    case "MsgBeat":
      broadcastHeartbeat(raft)
      return undefined
    case "MsgCheckQuorum":
      checkQuorum(raft)
      return undefined
    case "MsgProp":
      return proposeAsLeader(raft, m.entries)
    case "MsgReadIndex":
      return readAsLeader(raft, m)
  }
  // Everything else concerns one member; a message from a non-member is stale.
  const progress = raft.tracker.get(m.from)
  if (progress === undefined) return undefined
  switch (m.type) {
    case "MsgAppResp":
      progress.recentActive = true
      if (m.reject) handleRejection(raft, m, progress)
      else handleAcknowledgement(raft, m, progress)
      return undefined
    case "MsgHeartbeatResp":
      handleHeartbeatResponse(raft, m, progress)
      return undefined
    case "MsgSnapStatus":
      handleSnapshotStatus(m, progress)
      return undefined
    case "MsgUnreachable":
      // Unacknowledged appends are probably lost.
      if (progress.state === "replicate") progress.becomeProbe()
      return undefined
    case "MsgTransferLeader":
      transferLeadership(raft, m, progress)
      return undefined
  }
  return undefined
}

/** A leader without a quorum steps down, so that clients do not wait for a leader that cannot commit (thesis 6.2). */
function checkQuorum(raft: Raft): void {
  if (!raft.tracker.quorumActive()) {
    raft.logEvent("warn", `${raft.id} steps down: no contact with a quorum for an election timeout`)
    raft.becomeFollower(raft.term, NONE)
  }
  for (const [id, progress] of raft.tracker.progress) if (id !== raft.id) progress.recentActive = false
}

/**
 * The logs do not match at the probed index. The follower's hint is the last index in its log with a term not larger
 * than the probed one; the leader searches backwards from there for a term not larger than the hint's. Each round trip
 * therefore skips a whole term in one of the logs (end of section 5.3).
 */
function handleRejection(raft: Raft, m: Message, progress: Progress): void {
  const hint = m.logTerm > 0 ? raft.log.findConflictByTerm(m.rejectHint, m.logTerm).index : m.rejectHint
  if (!progress.maybeDecrease(m.index, hint)) return
  if (progress.state === "replicate") progress.becomeProbe()
  maybeSendAppend(raft, m.from, true)
}

/** The member's log is durable up to `m.index`; the leader acknowledges its own writes by the same message. */
function handleAcknowledgement(raft: Raft, m: Message, progress: Progress): void {
  // A response without progress still ends probing: the server is reachable again.
  const probed = progress.state === "probe" && progress.match === m.index
  if (!progress.maybeUpdate(m.index) && !probed) return
  if (progress.state === "probe") {
    progress.becomeReplicate()
  } else if (progress.state === "snapshot") {
    // Replication can continue from the log, whichever snapshot the member has received.
    if (progress.match + 1 >= raft.log.firstIndex()) {
      progress.becomeProbe()
      progress.becomeReplicate()
    }
  } else {
    progress.inflights.freeTo(m.index)
  }
  if (maybeCommit(raft)) {
    releasePendingReads(raft)
    broadcastAppend(raft)
  } else if (m.from !== raft.id && progress.canBumpCommit(raft.log.committed)) {
    maybeSendAppend(raft, m.from, true)
  }
  if (m.from !== raft.id) {
    // Fill the window.
    let sent = true
    while (sent) sent = maybeSendAppend(raft, m.from, false)
  }
  if (m.from === raft.leadTransferee && progress.match === raft.log.lastIndex()) {
    raft.send(message("MsgTimeoutNow", m.from))
  }
}

function handleHeartbeatResponse(raft: Raft, m: Message, progress: Progress): void {
  progress.recentActive = true
  progress.paused = false
  // The follower is behind or its position is unknown: probe. With a full window this sends an empty append, whose
  // response resumes replication if the whole window was lost.
  if (progress.match < raft.log.lastIndex() || progress.state === "probe") maybeSendAppend(raft, m.from, true)
  if (m.context === 0) return
  raft.readOnly.acknowledge(m.from, m.context)
  answerConfirmed(raft)
}

/** The driver reports whether a snapshot was delivered. Sending resumes after the member's next response. */
function handleSnapshotStatus(m: Message, progress: Progress): void {
  if (progress.state !== "snapshot") return
  // After a failure, probing must not continue after the snapshot.
  if (m.reject) progress.pendingSnapshot = 0
  progress.becomeProbe()
  progress.paused = true
}

/**
 * Transfers leadership to `m.from` (thesis 3.10): proposals are refused from now on; as soon as the target has the whole
 * log it receives MsgTimeoutNow. If it is not elected within an election timeout, the transfer is aborted (`tick.ts`).
 */
function transferLeadership(raft: Raft, m: Message, progress: Progress): void {
  const target = m.from
  if (progress.isLearner || target === raft.leadTransferee) return
  // A transfer to the leader itself cancels a pending transfer.
  raft.leadTransferee = NONE
  if (target === raft.id) return
  raft.logEvent("info", `${raft.id} transfers leadership to ${target}`)
  raft.electionElapsed = 0
  raft.leadTransferee = target
  if (progress.match === raft.log.lastIndex()) raft.send(message("MsgTimeoutNow", target))
  else maybeSendAppend(raft, target, true)
}
