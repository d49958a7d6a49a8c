/**
 * Checks each message as it is sent: it must not attest anything that a crash could undo (invariants I9, I11, I12 and
 * I16 in docs/simulation.md).
 */
import { describeMessage } from "../../../src/raft/describe.ts"
import type { Message } from "../../../src/raft/message.ts"
import type { Raft } from "../../../src/raft/raft.ts"
import { violated } from "../violation.ts"
import { sameMembers } from "./configurations.ts"
import type { Oracle } from "./oracle.ts"
import type { ObservedServer } from "./observed-server.ts"

export function checkSent(oracle: Oracle, server: ObservedServer, m: Message): void {
  const { raft } = server
  if (raft === null) violated("I11", `${server.id} is down and sends ${describeMessage(m)}`)
  if (m.from !== server.id && m.term !== 0) violated("I9", `${server.id} sends in the name of ${m.from}`)
  switch (m.type) {
    case "MsgPreVote":
    case "MsgPreVoteResp":
      return
    case "MsgVoteResp":
      checkTerm(raft, m)
      if (!m.reject) checkVote(oracle, server, m)
      return
    case "MsgAppResp":
      checkTerm(raft, m)
      checkAttested(server, m)
      if (!m.reject) checkAcknowledged(oracle, server, m)
      return
    case "MsgApp":
    case "MsgHeartbeat":
      checkTerm(raft, m)
      checkLeads(oracle, m)
      return
    case "MsgSnap":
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
  const stored = disk.hardState?.term ?? 0
  if (stored < m.term) violated("I11", `the disk of ${m.from} has term ${stored}, it sends ${describeMessage(m)}`)
}

function checkVote(oracle: Oracle, server: ObservedServer, m: Message): void {
  const { hardState } = server.disk
  checkAttested(server, m)
  if (hardState?.term === m.term && hardState.vote !== m.to) {
    violated("I11", `the disk of ${m.from} has a vote for ${hardState.vote}, it sends ${describeMessage(m)}`)
  }
  oracle.terms.recordVote(m.from, m.term, m.to)
}

/**
 * I12: an acknowledged entry is on disk and equals the leader's. An acknowledgement that waited for the disk while a later
 * term began may name an entry that was truncated meanwhile. That is harmless, as the later leader was elected by a majority
 * without that entry, so that the old leader cannot commit it (etcd-io/raft sends it too).
 */
function checkAcknowledged(oracle: Oracle, { disk, raft }: ObservedServer, m: Message): void {
  if (m.term !== raft!.term) return
  if (disk.lastIndex() < m.index)
    violated("I12", `the disk of ${m.from} ends at ${disk.lastIndex()}: ${describeMessage(m)}`)
  // Entries that were compacted or replaced by a snapshot were committed.
  const term = disk.term(m.index)
  if (term === undefined || raft!.log.term(m.index) === undefined) return
  const committedTerm = oracle.committedLog.term(m.index)
  if (committedTerm !== undefined && m.index <= raft!.log.committed && term !== committedTerm) {
    violated("I12", `the disk of ${m.from} has ${term}/${m.index}, which is not committed: ${describeMessage(m)}`)
  }
  if (raft!.log.term(m.index) !== term) {
    violated("I12", `the disk of ${m.from} has ${term}/${m.index}, its log has another: ${describeMessage(m)}`)
  }
}

function checkLeads(oracle: Oracle, m: Message): void {
  const leader = oracle.terms.leaderOf(m.term)
  if (leader !== m.from) violated("I1", `${m.from} does not lead term ${m.term}, ${leader} does: ${describeMessage(m)}`)
}

/** I16: a snapshot is of a committed entry, with the configuration at that entry. */
function checkSnapshot({ committedLog }: Oracle, m: Message): void {
  const { snapshot } = m
  if (snapshot === undefined) violated("I16", `no snapshot in ${describeMessage(m)}`)
  const { index, term, confState } = snapshot
  if (index > committedLog.index || committedLog.term(index) !== term)
    violated("I16", `not committed: ${describeMessage(m)}`)
  if (!sameMembers(committedLog.configurations.at(index), confState))
    violated("I16", `wrong members: ${describeMessage(m)}`)
}
