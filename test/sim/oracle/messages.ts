/**
 * Checks each message as it is sent: it must not attest anything that a crash could undo (invariants I9, I11, I12 and
 * I16 in docs/development/simulation.md).
 */
import type { Message, MessageOf } from "../../../src/raft/messages.ts"
import type { Raft } from "../../../src/raft/raft.ts"
import { violated } from "../violation.ts"
import { sameMembers } from "./configurations.ts"
import type { Oracle } from "./oracle.ts"
import type { ObservedServer } from "./observed-server.ts"
import { describeMessage } from "../trace.ts"

export function checkSent(oracle: Oracle, server: ObservedServer, m: Message): void {
  const { raft } = server
  if (raft === null) violated("I11", `${server.id} is down and sends ${describeMessage(m)}`)
  if (m.from !== server.id) violated("I9", `${server.id} sends in the name of ${m.from}`)
  switch (m.type) {
    case "requestPreVote":
    case "preVoteResponse":
      return
    case "voteResponse":
      checkTerm(raft, m)
      if (m.isGranted) checkVote(oracle, server, m)
      return
    case "appendAccepted":
    case "appendRejected":
      checkTerm(raft, m)
      checkAttested(server, m)
      if (m.type === "appendAccepted") checkAcknowledged(oracle, server, m)
      return
    case "appendEntries":
    case "heartbeat":
      checkTerm(raft, m)
      checkLeads(oracle, m)
      return
    case "installSnapshot":
      checkLeads(oracle, m)
      checkSnapshot(oracle, m)
      return
    default:
      checkTerm(raft, m)
  }
}

function checkTerm(raft: Raft, m: Message): void {
  if (m.term > raft.term) violated("I9", `${m.from} is in term ${raft.term} and sends ${describeMessage(m)}`)
}

/** I11: the term of a message is on disk before it is sent. */
function checkAttested({ disk }: ObservedServer, m: Message): void {
  const stored = disk.persistent.term
  if (stored < m.term) violated("I11", `the disk of ${m.from} has term ${stored}, it sends ${describeMessage(m)}`)
}

function checkVote(oracle: Oracle, server: ObservedServer, m: Message): void {
  const { persistent } = server.disk
  checkAttested(server, m)
  if (persistent.term === m.term && persistent.votedFor !== m.to) {
    violated("I11", `the disk of ${m.from} has a vote for ${persistent.votedFor}, it sends ${describeMessage(m)}`)
  }
  oracle.terms.recordVote(m.from, m.term, m.to)
}

/** I12: an acknowledged entry is on disk and equals the leader's. */
function checkAcknowledged(oracle: Oracle, { disk, raft }: ObservedServer, m: MessageOf<"appendAccepted">): void {
  if (disk.lastIndex() < m.matchIndex)
    violated("I12", `the disk of ${m.from} ends at ${disk.lastIndex()}: ${describeMessage(m)}`)
  // Entries that were compacted or replaced by a snapshot were committed.
  const term = disk.term(m.matchIndex)
  if (term === undefined || raft!.log.term(m.matchIndex) === undefined) return
  const committedTerm = oracle.committedLog.term(m.matchIndex)
  if (committedTerm !== undefined && m.matchIndex <= raft!.commitIndex && term !== committedTerm) {
    violated("I12", `the disk of ${m.from} has ${term}/${m.matchIndex}, which is not committed: ${describeMessage(m)}`)
  }
  if (raft!.log.term(m.matchIndex) !== term) {
    violated("I12", `the disk of ${m.from} has ${term}/${m.matchIndex}, its log has another: ${describeMessage(m)}`)
  }
}

function checkLeads(oracle: Oracle, m: Message): void {
  const leader = oracle.terms.leaderOf(m.term)
  if (leader !== m.from) violated("I1", `${m.from} does not lead term ${m.term}, ${leader} does: ${describeMessage(m)}`)
}

/** I16: a snapshot is of a committed entry, with the configuration at that entry. */
function checkSnapshot({ committedLog }: Oracle, m: MessageOf<"installSnapshot">): void {
  const { index, term, configuration } = m.snapshot
  if (index > committedLog.index || committedLog.term(index) !== term)
    violated("I16", `not committed: ${describeMessage(m)}`)
  if (!sameMembers(committedLog.configurations.at(index), configuration))
    violated("I16", `wrong members: ${describeMessage(m)}`)
}
