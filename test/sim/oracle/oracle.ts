/**
 * Checks the invariants of docs/development/simulation.md after each step, on the server that took it, against everything recorded
 * before. Checks are incremental, so that they can stay on at a hundred thousand steps a second.
 */
import type { Raft } from "../../../src/raft/raft.ts"
import type { Entry, NodeId } from "../../../src/raft/types.ts"
import type { AppliedCommand } from "../../../src/store/state/applied-command.ts"
import type { SituationCounts } from "../coverage.ts"
import { violated } from "../violation.ts"
import { type Members, membersText, sameMembers } from "./configurations.ts"
import { checkBounds, checkUnapplied } from "./queue-limits.ts"
import { CommittedLog, type CommittedLogOptions, isSameEffect } from "./committed-log.ts"
import { entriesOf, type ObservedServer, LastObservation } from "./observed-server.ts"
import { TermHistory } from "./term-history.ts"

export interface OracleOptions extends CommittedLogOptions {
  readonly situations: SituationCounts
  /** Whether the network is partitioned. */
  readonly isCut: () => boolean
}

export class Oracle {
  readonly terms = new TermHistory()
  readonly committedLog: CommittedLog
  readonly situations: SituationCounts
  private readonly servers = new Map<NodeId, ObservedServer>()
  private readonly observations = new Map<NodeId, LastObservation>()
  private readonly isCut: () => boolean
  /** The newest revision that any server has published. */
  newestRevision = 0

  constructor(options: OracleOptions) {
    this.committedLog = new CommittedLog(options)
    this.situations = options.situations
    this.isCut = options.isCut
  }

  addServer(server: ObservedServer): void {
    this.servers.set(server.id, server)
  }

  /**
   * The server and its disk are lost. Entries that it acknowledged still count towards the quorum that committed them; the
   * operator keeps a majority of disks.
   */
  removeServer(id: NodeId): void {
    this.observations.delete(id)
  }

  /** A server has started from its disk. */
  started(server: ObservedServer): void {
    const { raft, disk } = server
    if (raft === null) return
    this.observations.set(server.id, new LastObservation(raft, disk.applied.index, this.committedLog.index))
    const stored = disk.persistent.term
    if (raft.term !== stored) violated("I10", `${server.id} starts in term ${raft.term}, its disk has ${stored}`)
    if (server.appliedIndex !== disk.applied.index) {
      violated("I10", `${server.id} starts with ${server.appliedIndex} applied, on its disk is ${disk.applied.index}`)
    }
    // The stored state may lack changes that were in force before the crash, so it says nothing about entries behind one.
    const passed = entriesOf(disk, disk.applied.index + 1, raft.commitIndex - 1).find(
      ({ type }) => type === "memberChange",
    )
    if (passed && raft.commitIndex > disk.persistent.commitIndex)
      violated("I15", `${server.id} starts by committing ${raft.commitIndex}, behind the change at ${passed.index}`)
    if (raft.log.lastIndex() > disk.applied.index) this.situations.add("log replayed after a crash")
    this.checkStep(server)
  }

  /** To be called after each step of a server. */
  checkStep(server: ObservedServer): void {
    const seen = this.checkRaft(server)
    const { raft, id } = server
    if (raft === null || seen === undefined) return
    if (server.appliedIndex !== seen.applied) this.checkAppliedIndex(server, seen)
    this.checkConfiguration(server, raft, seen)
    this.checkFirstIndex(id, raft, seen)
    checkBounds(raft)
  }

  /** Checks role, log and commit index; also within a step, before a message is sent or a write starts. */
  checkRaft(server: ObservedServer): LastObservation | undefined {
    const { raft, id } = server
    const seen = this.lastObservation(server)
    if (raft === null || seen === undefined) return undefined
    const { commitIndex: committed, applicableIndex: applicable } = raft
    const last = raft.log.lastIndex()
    if (applicable > committed || committed > last)
      violated("I14", `indexes of ${id}: applicable ${applicable}, committed ${committed}, last ${last}`)
    if (raft.term !== seen.term || raft.role !== seen.role) this.checkRoleChange(server, raft, seen)
    if (raft.role === "leader") this.checkLeaderLog(server, raft, seen, last)
    if (committed !== seen.committed) this.checkCommitIndex(server, raft, seen)
    seen.lastIndex = last
    return seen
  }

  /** The last observation of a server. After a full disk the driver creates a new core, which continues from the published state. */
  private lastObservation(server: ObservedServer): LastObservation | undefined {
    const { raft, id } = server
    const seen = this.observations.get(id)
    if (raft === null || seen === undefined || seen.raft === raft) return seen
    const fresh = new LastObservation(raft, seen.published, this.committedLog.index)
    fresh.applied = seen.applied
    this.observations.set(id, fresh)
    const stored = server.disk.persistent.term
    if (raft.term < stored) violated("I10", `${id} has a new core in term ${raft.term}, its disk has ${stored}`)
    return fresh
  }

  private checkRoleChange(server: ObservedServer, raft: Raft, seen: LastObservation): void {
    const { id } = server
    if (raft.term < seen.term) violated("I10", `${id} goes from term ${seen.term} back to ${raft.term}`)
    if (seen.role === "candidate" && raft.role !== "leader" && raft.term > seen.term) {
      if (this.terms.leaderOf(seen.term) === undefined) this.situations.add("election without a leader")
    }
    if (seen.role === "leader" && raft.role !== "leader" && raft.term === seen.term) {
      this.situations.add("leader without a quorum stepped down")
    }
    const isNewLeader = raft.role === "leader" && (seen.role !== "leader" || raft.term !== seen.term)
    seen.term = raft.term
    seen.role = raft.role
    if (isNewLeader) this.checkNewLeader(server, raft, seen)
  }

  /** I1, I7: one leader a term, which has all entries committed in earlier terms. I15: it is a voter in its configuration. */
  private checkNewLeader(server: ObservedServer, raft: Raft, seen: LastObservation): void {
    const { id } = server
    const members = this.committedLog.configurations.at(server.appliedIndex)
    if (!members.voters.has(id))
      violated("I15", `${id} leads term ${raft.term} and is no voter: ${membersText(members)}`)
    const { persistent } = server.disk
    if (persistent.term !== raft.term || persistent.votedFor !== id) {
      violated("I11", `${id} leads term ${raft.term}, and its own vote is not on its disk`)
    }
    // Its log already has the first entry of its own term.
    const index = Math.min(raft.log.lastIndex(), this.startOf(raft))
    this.terms.leaderElected(raft.term, id, { index, term: raft.log.term(index) ?? 0 })
    seen.lastIndex = index
    this.situations.add("leader")
    const { committedLog } = this
    if (committedLog.configurations.last.voters.size === 1) this.situations.add("leader of a single voter")
    for (let at = committedLog.index; at > raft.log.firstIndex(); at--) {
      if (committedLog.entry(at)!.committedInTerm >= raft.term) continue
      // Where this entry matches, all before it do.
      if (raft.log.term(at) !== committedLog.term(at)) {
        violated(
          "I7",
          `${id} leads term ${raft.term} without entry ${at}, committed in term ${committedLog.entry(at)!.committedInTerm}`,
        )
      }
      break
    }
  }

  private startOf(raft: Raft): number {
    let at = raft.log.lastIndex()
    while (raft.log.term(at) === raft.term) at--
    return at
  }

  /** I10: a leader only appends. I15: one member change at a time, and none before its first commit. */
  private checkLeaderLog(server: ObservedServer, raft: Raft, seen: LastObservation, last: number): void {
    const { id } = server
    if (last < seen.lastIndex) violated("I10", `${id} leads term ${raft.term} and truncates its log at ${last}`)
    if (last === seen.lastIndex) return
    const entries = entriesOf(raft.log, seen.lastIndex + 1)
    checkUnapplied(raft, server.appliedIndex, entries)
    for (const entry of entries) {
      this.terms.entryCreated(entry)
      if (entry.type === "memberChange") this.checkMemberChange(server, raft, entry)
    }
  }

  private checkMemberChange({ id, appliedIndex }: ObservedServer, raft: Raft, entry: Entry): void {
    const pending = entriesOf(raft.log, appliedIndex + 1, entry.index - 1).find(({ type }) => type === "memberChange")
    if (pending !== undefined) violated("I15", `${id} changes members at ${entry.index}, ${pending.index} is pending`)
    if (raft.log.term(raft.commitIndex) !== raft.term)
      violated("I15", `${id} changes members before its first commit in its term`)
    if (this.isCut()) this.situations.add("members changed during a partition")
  }

  /** I4: committed entries never change. I5, I13: they are on a quorum of disks as soon as any server knows them as committed. */
  private checkCommitIndex(server: ObservedServer, raft: Raft, seen: LastObservation): void {
    const { id } = server
    const committed = raft.commitIndex
    if (committed < seen.committed) violated("I10", `${id} goes from ${seen.committed} committed back to ${committed}`)
    const { committedLog } = this
    for (let at = Math.max(seen.committed, committedLog.index) + 1; at <= committed; at++)
      this.appendCommitted(server, raft, at, committed)
    // Where the last entry matches, all before it do.
    const term = raft.log.term(committed)
    if (term !== committedLog.term(committed)) {
      violated(
        "I4",
        `${id} takes ${term}/${committed} as committed, it is ${committedLog.term(committed)}/${committed}`,
      )
    }
    seen.committed = committed
  }

  private appendCommitted(server: ObservedServer, raft: Raft, at: number, committed: number): void {
    const { id } = server
    if (at < raft.log.firstIndex()) violated("I4", `${id} takes ${at} as committed, which is not in its log`)
    const entry = raft.log.entry(at)
    // Entries of an earlier term are committed only together with one of the current term (Raft paper, figure 8).
    if (at === committed && entry.term !== raft.term && raft.role === "leader") {
      violated("I6", `${id} leads term ${raft.term} and commits ${entry.term}/${at} by counting`)
    }
    if (at < committed && entry.term < raft.term) this.situations.add("entry of an earlier term committed")
    this.checkQuorum(server, at, entry.term)
    const change = this.committedLog.append(entry, raft.term)
    if (change === "removed" && this.terms.hasLed(this.committedLog.configurations.lastRemoved)) {
      this.situations.add("former leader removed")
    }
    if (change === "joined") this.situations.add("learner joined")
    if (change === "promoted") this.situations.add("learner promoted")
    if (change === "removed") this.situations.add("member removed")
  }

  /** By the configuration in force; it may have changed within the step, before or after the commit. */
  private checkQuorum({ id, appliedIndex }: ObservedServer, at: number, term: number): void {
    const { configurations } = this.committedLog
    const before = configurations.at(this.observations.get(id)!.applied)
    const members = configurations.at(appliedIndex)
    if (this.isOnQuorum(members, at, term) || (before !== members && this.isOnQuorum(before, at, term))) return
    violated(
      "I13",
      `${id} takes ${term}/${at} as committed; it is not on a majority of the disks of ${membersText(members)}`,
    )
  }

  private isOnQuorum({ voters }: Members, at: number, term: number): boolean {
    let holders = 0
    for (const voter of voters) if (this.holds(voter, at, term)) holders++
    return holders > voters.size / 2
  }

  private holds(id: NodeId, at: number, term: number): boolean {
    const disk = this.servers.get(id)?.disk
    if (disk === undefined) return false
    return disk.term(at) === term || disk.firstIndex() > at
  }

  /** I14: every applied command was published, once and in order (see `commandsApplied`). */
  private checkAppliedIndex({ id, appliedIndex: applied }: ObservedServer, seen: LastObservation): void {
    if (applied > this.committedLog.index) violated("I14", `${id} has applied ${applied}, which is not committed`)
    if (applied < seen.applied) violated("I10", `${id} goes from ${seen.applied} applied back to ${applied}`)
    for (let at = seen.published + 1; at <= applied; at++) {
      if (this.committedLog.entry(at)?.effect)
        violated("I14", `${id} has applied ${applied} and did not publish entry ${at}`)
    }
    seen.published = Math.max(seen.published, applied)
    seen.applied = applied
  }

  /** I15: the configuration of a server is that of its applied entry. */
  private checkConfiguration({ id, appliedIndex }: ObservedServer, raft: Raft, seen: LastObservation): void {
    const { configuration } = raft
    if (configuration === seen.configuration) return
    seen.configuration = configuration
    if (appliedIndex === 0) return
    const expected = this.committedLog.configurations.at(appliedIndex)
    if (!sameMembers(expected, configuration)) {
      const actual = JSON.stringify(configuration)
      violated("I15", `${id} uses ${actual}, at ${appliedIndex} it is ${membersText(expected)}`)
    }
  }

  private checkFirstIndex(id: NodeId, raft: Raft, seen: LastObservation): void {
    const first = raft.log.firstIndex()
    if (first < seen.firstIndex) violated("I10", `the log of ${id} begins at ${first} again, it was ${seen.firstIndex}`)
    if (first > seen.firstIndex) this.situations.add("log compacted")
    seen.firstIndex = first
  }

  /** A server publishes applied commands: in order, each once, with the effect that the reference state machine had. */
  commandsApplied(server: ObservedServer, batch: readonly AppliedCommand[]): void {
    const seen = this.checkRaft(server)
    if (seen === undefined) return
    const { id } = server
    const { committedLog } = this
    for (const effect of batch) {
      do seen.published++
      while (seen.published <= committedLog.index && committedLog.entry(seen.published)!.effect === null)
      const expected = committedLog.entry(seen.published)?.effect
      if (!expected) violated("I14", `${id} publishes revision ${effect.revision}, which is not committed`)
      if (!isSameEffect(expected, effect)) {
        violated(
          "I14",
          `${id} has revision ${effect.revision} where entry ${seen.published} makes ${expected.revision}`,
        )
      }
      this.newestRevision = Math.max(this.newestRevision, effect.revision)
    }
  }

  /** A snapshot replaced the state: commands before it are not published. */
  installed(server: ObservedServer): void {
    const seen = this.observations.get(server.id)
    if (seen !== undefined) seen.published = Math.max(seen.published, server.disk.applied.index)
  }
}
