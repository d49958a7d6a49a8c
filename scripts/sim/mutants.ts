/**
 * Versions of the Raft core and its driver with one bug each: known bugs of real systems, and bugs that the simulation found
 * here. The simulation must catch every one of them.
 */
import type { Patch } from "./patches.ts"

export interface Mutant {
  readonly name: string
  readonly patches: readonly Patch[]
}

const SEND_MESSAGES = "    if (ready.messages.length > 0) this.#send(ready.messages)\n"

function mutant(name: string, file: string, find: string, replace: string): Mutant {
  return { name, patches: [{ file, find, replace }] }
}

/** A message that attests a write is sent to others, or handled by this server itself, before the write. */
function early(name: string, type: string, to: "self" | "others"): Mutant {
  const comparison = to === "self" ? "===" : "!=="
  const delivery = to === "self" ? "this.#node.step(m)" : "this.#environment.send([m])"
  const loop = `    for (const m of ready.messagesAfterAppend) if (m.type === "${type}" && m.to ${comparison} this.self) ${delivery}\n`
  return mutant(name, "store/replicated/driver.ts", SEND_MESSAGES, SEND_MESSAGES + loop)
}

const CORE: readonly Mutant[] = [
  mutant(
    "an entry of an earlier term is committed by counting",
    "raft/log/log.ts",
    "if (index <= this.committed || !this.matches({ index, term })) return false",
    "if (index <= this.committed || term === 0) return false",
  ),
  mutant(
    "a second vote in one term",
    "raft/election.ts",
    "(raft.vote === NONE && raft.lead === NONE) ||",
    "raft.lead === NONE ||",
  ),
  mutant(
    "a pre-vote is stored as a vote",
    "raft/election.ts",
    `  if (type === "MsgVote") {\n`,
    `  if (type === "MsgVote" || type === "MsgPreVote") {\n`,
  ),
  mutant(
    "a candidate leads before its own vote is stored",
    "raft/election.ts",
    "!raft.config.leadNeedsOwnVote ||",
    "raft.config.leadNeedsOwnVote ||",
  ),
  mutant(
    "a shorter log with the same last term wins",
    "raft/log/log.ts",
    "return theirs.term > ours.term || (theirs.term === ours.term && theirs.index >= ours.index)",
    "return theirs.term >= ours.term",
  ),
  mutant(
    "conflicting entries are not truncated",
    "raft/log/unstable.ts",
    "      this.entries = [...entries]\n",
    "      this.entries = [...entries, ...this.entries.slice(Math.max(0, from + entries.length - this.offset))]\n",
  ),
  mutant(
    "heartbeats carry a commit index beyond the match index",
    "raft/replication.ts",
    "const commit = Math.min(progress.match, raft.log.committed)",
    "const commit = raft.log.committed",
  ),
  mutant(
    "a read before the first commit of the leader",
    "raft/reads.ts",
    "if (committedInOwnTerm(raft)) confirm(raft, [request])",
    "if (raft.term > 0) confirm(raft, [request])",
  ),
  mutant(
    "a read without asking a quorum",
    "raft/reads.ts",
    `if (raft.config.readOnly === "leaseBased") {`,
    `if (raft.config.readOnly === "safe") {`,
  ),
  mutant(
    "a member change before the first commit of the leader",
    "raft/proposals.ts",
    "if (raft.config.confChangeNeedsOwnCommit && !committedInOwnTerm(raft)) {",
    "if (raft.config.confChangeNeedsOwnCommit && raft.term === 0) {",
  ),
  {
    name: "two member changes at once",
    patches: [
      { file: "raft/proposals.ts", find: "if (raft.pendingConfIndex > applied) {", replace: "if (applied < 0) {" },
    ],
  },
  mutant(
    "a learner counts towards the quorum",
    "raft/tracker/tracker.ts",
    "return jointCommittedIndex(this.configuration.voters, (id)",
    `const { voters, learners } = this.configuration
    return jointCommittedIndex({ ...voters, incoming: voters.incoming.union(learners) }, (id)`,
  ),
  {
    name: "an outdated snapshot is installed",
    patches: [
      { file: "raft/follower.ts", find: "if (snapshot.index <= log.committed) return false", replace: "" },
      {
        file: "store/replicated/driver.ts",
        find: " && snapshot.index > this.raft.log.committed",
        replace: "",
      },
    ],
  },
  mutant(
    "sent entries count as acknowledged",
    "raft/tracker/progress.ts",
    "      this.next += count\n",
    "      this.next += count\n      this.match = Math.max(this.match, this.next - count - 1)\n",
  ),
]

const DRIVER: readonly Mutant[] = [
  early("the leader counts itself before its disk", "MsgAppResp", "self"),
  early("a follower acknowledges before its disk", "MsgAppResp", "others"),
  early("a vote is given before it is stored", "MsgVoteResp", "others"),
  early("a candidate counts itself before its disk", "MsgVoteResp", "self"),
  mutant(
    "the vote is not stored",
    "store/replicated/write-batches.ts",
    "this.hardState = hardState ?? this.hardState",
    "this.hardState = hardState ? { ...hardState, vote: 0 } : this.hardState",
  ),
  mutant(
    "term and vote are stored only with entries",
    "store/replicated/write-batches.ts",
    "this.hardState = hardState ?? this.hardState",
    "this.hardState = entries.length > 0 ? (hardState ?? this.hardState) : this.hardState",
  ),
  mutant(
    "conflicting entries are written all the same",
    "store/replicated/write-batches.ts",
    "if (first !== undefined) this.#removeFrom(first.index)",
    "if (first === undefined) this.#removeFrom(0)",
  ),
  mutant(
    "the applied index is written without the rows",
    "store/replicated/applied-state.ts",
    "flush: this.memtables.hasUnflushed ? this.memtables.freeze() : null,",
    "flush: this.memtables.hasUnflushed ? (this.memtables.freeze(), null) : null,",
  ),
  mutant(
    "rows are written without the applied index: applied twice after a crash",
    "store/replicated/applied-state.ts",
    "      applied: this.applied,\n",
    "      applied: this.#flushedEntry,\n",
  ),
  mutant(
    "a member change is lost when a write is repeated",
    "store/replicated/applied-state.ts",
    "    if (this.#flush !== null) return this.#flush\n",
    "    if (this.#flush !== null) {\n      this.#membersChanged = false\n      return this.#flush\n    }\n",
  ),
  mutant(
    "a single voter commits entries behind a member change at its start",
    "store/replicated/core-storage.ts",
    "if (isConfChange(entry)) return at\n",
    "if (entry.index < 0) return at\n",
  ),
  mutant(
    "the configuration is not stored with the state",
    "store/replicated/applied-state.ts",
    "? { confState: this.confState, members: this.members }",
    "? { confState: undefined, members: undefined }",
  ),
  mutant(
    "the server continues after a failed write",
    "store/replicated/driver.ts",
    `else if (error.code === "store_full") this.#diskFull(error)\n      else this.#fail(error)`,
    `else if (error.code === "store_full") this.#diskFull(error)\n      else this.#batchWritten(batch)`,
  ),
  mutant(
    "a write of unknown outcome is reported as not done",
    "store/replicated/pending-proposals.ts",
    "      this.#take(index)?.settle({ error: outcomeUnknown() })\n    }",
    "      this.#take(index)?.settle({ error: leaderChanged() })\n    }",
  ),
  mutant(
    "read requests reuse numbers after a restart",
    "store/replicated/driver.ts",
    "const firstRead = (1 + environment.random(2 ** 30)) * 2 ** 20",
    "const firstRead = 1",
  ),
  mutant(
    "a read does not wait until its index is applied",
    "store/replicated/read-index.ts",
    "this.#confirmed.push({ index, readers: request.readers })",
    "for (const { settle } of request.readers) settle(index < 0 ? noLeader('read') : null)",
  ),
  mutant(
    "the log is compacted beyond the stored state",
    "store/replicated/compaction.ts",
    "Math.min(flushedIndex, disk.lastIndex() - kept,",
    "Math.min(disk.lastIndex() - kept,",
  ),
]

export const MUTANTS: readonly Mutant[] = [...CORE, ...DRIVER]
