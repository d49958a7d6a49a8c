/**
 * Versions of the Raft core and its driver with one bug each: known bugs of real systems, and bugs that the simulation found
 * here. The simulation must catch every one of them.
 */
import type { Message } from "../../src/raft/messages.ts"
import type { Patch } from "./patches.ts"

export interface Mutant {
  readonly name: string
  readonly patches: readonly Patch[]
}

function mutant(name: string, file: string, find: string, replace: string): Mutant {
  return { name, patches: [{ file, find, replace }] }
}

/** An answer of this type leaves before the write that it attests. */
function early(name: string, type: Message["type"]): Mutant {
  return mutant(name, "raft/server.ts", "if (this.isDurable) ", `if (this.isDurable || body.type === "${type}") `)
}

const CORE: readonly Mutant[] = [
  mutant(
    "an entry of an earlier term is committed by counting",
    "raft/leader.ts",
    "index < this.termStartIndex || index <= server.commitIndex",
    "index <= server.commitIndex",
  ),
  mutant(
    "a new leader trusts acknowledged entries that were not committed",
    "store/replicated/acknowledged-indexes.ts",
    "Math.min(raft.commitIndex, raft.progress(server)?.matchIndex ?? 0)",
    "raft.progress(server)?.matchIndex ?? 0",
  ),
  {
    name: "a second vote in one term",
    patches: [
      {
        file: "raft/election.ts",
        find: "&& server.votedFor !== from) return false",
        replace: "&& false) return false",
      },
      { file: "raft/raft.ts", find: "isGranted && this.server.votedFor === NONE", replace: "isGranted" },
    ],
  },
  mutant(
    "a pre-vote is stored as a vote",
    "raft/raft.ts",
    "    const term = isGranted ? request.term : this.term\n",
    "    const term = isGranted ? request.term : this.term\n    if (isGranted) this.server.votedFor = request.from\n",
  ),
  mutant(
    "a candidate leads before its own vote is stored",
    "raft/election.ts",
    "return !this.isOwnVotePending && ",
    "return (!this.isOwnVotePending || this.granted.size > 2) && ",
  ),
  mutant(
    "a candidate counts itself before its disk",
    "raft/election.ts",
    "return !this.isOwnVotePending && ",
    "return ",
  ),
  mutant(
    "the leader counts itself before its disk",
    "raft/leader.ts",
    "this.majorityValue(server.log.durableIndex,",
    "this.majorityValue(server.log.lastIndex(),",
  ),
  early("a follower acknowledges before its disk", "appendAccepted"),
  early("a vote is given before it is stored", "voteResponse"),
  mutant(
    "the vote is not stored",
    "raft/server.ts",
    "const write = { state,",
    "const write = { state: { ...state, votedFor: NONE },",
  ),
  mutant("a shorter log with the same last term wins", "raft/election.ts", "lastEntry.index >= own.index", "true"),
  mutant(
    "conflicting entries are not truncated",
    "raft/follower.ts",
    "if (this.server.log.has(entry)) return",
    "if (entry.index <= this.server.log.lastIndex()) return",
  ),
  mutant(
    "a late append cuts off the entries after it",
    "raft/follower.ts",
    "if (this.server.log.has(entry)) return",
    "if (entry.index <= this.server.commitIndex) return",
  ),
  mutant(
    "conflicting entries are written all the same",
    "raft/log.ts",
    "    this.tail.length = index - this.baseIndex\n",
    "",
  ),
  mutant(
    "the end of a write counts for entries that replaced those in it",
    "raft/log.ts",
    "this.tailInWrite = Math.min(this.tailInWrite, this.tail.length)",
    "this.tailInWrite = Math.min(this.tailInWrite, this.tail.length + 1)",
  ),
  mutant(
    "heartbeats carry a commit index beyond the match index",
    "raft/replicator.ts",
    "Math.min(this.server.commitIndex, this.matchIndex)",
    "this.server.commitIndex",
  ),
  {
    name: "a read before the first commit of the leader",
    patches: [
      { file: "raft/leader.ts", find: " || !this.hasCommittedInTerm) return\n", replace: ") return\n" },
      { file: "raft/leader.ts", find: "commitIndex, this.termStartIndex)", replace: "commitIndex)" },
    ],
  },
  {
    name: "a read without asking a quorum",
    patches: [
      { file: "raft/leader.ts", find: "round: this.round + 1 }", replace: "round: 0 }" },
      { file: "raft/leader.ts", find: "this.server.configuration.voters.length === 1", replace: "true" },
    ],
  },
  mutant(
    "a member change before the first commit of the leader",
    "raft/leader.ts",
    "if (!this.hasCommittedInTerm) return",
    "if (false) return",
  ),
  mutant("two member changes at once", "raft/leader.ts", "if (log.hasUnappliedChange) return", "if (false) return"),
  mutant(
    "a learner counts towards the quorum",
    "raft/leader.ts",
    "return majorityValue(configuration,",
    "return majorityValue({ voters: [...configuration.voters, ...configuration.learners] },",
  ),
  mutant("an outdated snapshot is installed", "raft/follower.ts", "    snapshot.index > server.commitIndex &&\n", ""),
  mutant(
    "sent entries count as acknowledged",
    "raft/replicator.ts",
    "      this.nextIndex += entries.length\n",
    "      this.matchIndex = this.nextIndex - 1\n      this.nextIndex += entries.length\n",
  ),
  mutant(
    "a single voter commits entries behind a member change at its start",
    "raft/server.ts",
    "Math.min(this.log.lastIndex(), this.log.nextChangeIndex)",
    "this.log.lastIndex()",
  ),
]

const DRIVER: readonly Mutant[] = [
  mutant(
    "term and vote are stored only with entries",
    "store/replicated/write-batches.ts",
    "{ entries, persistent, acknowledged, compactTo }",
    "{ entries, persistent: entries.length > 0 ? persistent : undefined, acknowledged, compactTo }",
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
    "    if (this.#flush.members) this.#membersChanged = true\n",
    "",
  ),
  mutant(
    "the configuration is not stored with the state",
    "store/replicated/applied-state.ts",
    "this.#membersChanged ? this.members : undefined",
    "undefined",
  ),
  mutant(
    "slow heartbeats go to an older server",
    "store/replicated/idle-pace.ts",
    " && message.acceptsSlow) this",
    ") this",
  ),
  mutant(
    "a follower waits for a slow heartbeat for ever",
    "store/replicated/idle-pace.ts",
    "return this.environment.monotonic() < this.#awaited.overdueAt",
    "return true",
  ),
  mutant("an idle leader ignores missing answers", "store/replicated/idle-pace.ts", " >= answersSince", " > -Infinity"),
  mutant(
    "the server continues after a failed write",
    "store/replicated/driver.ts",
    `else if (error.code === "store_full") this.#diskFull(batch, error)\n      else this.#fail(error)`,
    `else if (error.code === "store_full") this.#diskFull(batch, error)\n      else this.#batchWritten(batch)`,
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
    "store/replicated/write-batches.ts",
    "Math.min(flushedIndex, disk.lastIndex() - kept,",
    "Math.min(disk.lastIndex() - kept,",
  ),
]

/** The power-cut tests run a daemon with this one. The simulation has a file of its own. */
export const MISSING_FLUSH = mutant(
  "the write-ahead file is opened without O_DSYNC",
  "store/tables/write-ahead-file.ts",
  " | constants.O_DSYNC",
  "",
)

const WRITE_AHEAD: readonly Mutant[] = [
  mutant(
    "a record of the write-ahead file is not flushed",
    "store/replicated/backend-disk.ts",
    "return this.backend.writeAhead.flushNow()",
    "return",
  ),
  mutant(
    "a commit does not copy the write-ahead file",
    "store/replicated/backend-disk.ts",
    "of this.#writeAhead.rows) log.put(",
    "of []) log.put(",
  ),
  mutant(
    "entries that replace others go to the write-ahead file",
    "store/replicated/backend-disk.ts",
    "if (replacesEntries || ",
    "if (",
  ),
  mutant(
    "stale records of the write-ahead file are recovered",
    "store/replicated/write-ahead-log.ts",
    "getUint48(bytes, offset) !== cycle",
    "false",
  ),
  mutant(
    "a torn record of the write-ahead file is recovered",
    "store/replicated/write-ahead-log.ts",
    "=== checksum(record, offset) ?",
    ">= 0 ?",
  ),
]

const MEMBERSHIP: readonly Mutant[] = [
  mutant(
    "a new server gets its vote before it has caught up",
    "cluster/servers/membership-plan.ts",
    "!member.voter && keepsUp(member) && ",
    "!member.voter && ",
  ),
]

export const MUTANTS: readonly Mutant[] = [...CORE, ...DRIVER, ...WRITE_AHEAD, ...MEMBERSHIP]
