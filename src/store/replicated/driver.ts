/**
 * Runs the Raft core of one server: writes to disk what the core wants persisted, sends its messages, applies committed
 * entries and answers proposals. Its methods only record what is wanted; `process` carries it out, so that all calls of
 * one turn of the event loop share messages and disk writes.
 *
 * - A message that confirms a write is sent after the write.
 * - Entries are applied when they are committed and on this server's disk: once each, in log order.
 * - After a failed write nothing more is written, sent or confirmed.
 */
import { assert } from "../../base/assert.ts"
import { asOvlError, type OvlError } from "../../base/errors.ts"
import { COMMIT_BATCH_MAX_BYTES } from "../limits.ts"
import { raftIdOf } from "../../model/node.ts"
import type { ConfChange } from "../../raft/confchange/change.ts"
import { raftConfig } from "../../raft/config.ts"
import type { Message } from "../../raft/message.ts"
import { RaftNode, type Ready } from "../../raft/node.ts"
import type { Raft } from "../../raft/raft.ts"
import { type Entry, type EntryId, type NodeId, NONE, type Snapshot } from "../../raft/types.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import type { FileCheck, Stage } from "../tables/backend.ts"
import { dataOutdated } from "../tables/data-errors.ts"
import type { Memtables } from "../tables/memtables.ts"
import type { ReadTables } from "../tables/tables.ts"
import { type AppliedEntry, AppliedState, type OnConfChange } from "./applied-state.ts"
import { CommittedEntries } from "./committed-entries.ts"
import { coreStorage } from "./core-storage.ts"
import { newDriverCounters } from "./counters.ts"
import type { DriverEnvironment, DriverOptions, ProposalResult, RaftRole } from "./driver-environment.ts"
import { IncomingSnapshot } from "./incoming-snapshot.ts"
import { LastContacts } from "./last-contacts.ts"
import { confChangeOf, isOnlyMember, membersAfter } from "./member-changes.ts"
import { notLeader, outcomeUnknown, perhapsWritten } from "../errors.ts"
import { ProposalTracker } from "./proposals.ts"
import type { Members, RaftDisk } from "./raft-disk.ts"
import { membersText } from "./raft-rows.ts"
import { ReadIndexRequests } from "./read-index.ts"
import { RoleTracker } from "./role-tracker.ts"
import { SnapshotPins } from "./snapshot-pins.ts"
import { type BatchInProgress, BatchPlanner, recoveryBatch } from "./write-batches.ts"

/** How long a server that lost the lead waits for the results of its proposals. */
const PROPOSAL_TIMEOUT_TICKS = 60
/** Interval between writes while the disk is full. */
const DISK_FULL_RETRY_TICKS = 10

export class RaftDriver {
  readonly self: NodeId
  /** Since the start, for `/metrics`. */
  readonly counters = newDriverCounters()
  readonly #environment: DriverEnvironment
  readonly #disk: RaftDisk
  readonly #state: AppliedState
  readonly #planner: BatchPlanner
  readonly #committed = new CommittedEntries()
  readonly #proposals = new ProposalTracker()
  readonly #reads: ReadIndexRequests
  readonly #role = new RoleTracker(this.counters)
  readonly #contacts: LastContacts
  readonly #snapshotPins = new SnapshotPins()
  readonly #incomingSnapshot: IncomingSnapshot
  #node: RaftNode
  /** The batch that is being written. */
  #batch: BatchInProgress | null = null
  #isProcessing = false
  #membersChanged = false
  #tick = 0
  /** When to start an election without waiting for the election timeout. */
  #campaignAt = Number.POSITIVE_INFINITY
  #diskFullFailures = 0
  #writeNotBefore = 0
  #onRecovered: ((error: OvlError | null) => void) | null = null
  #failure: OvlError | null = null
  /** Set while the files of the store are not in their place: nothing is written. */
  #replaced: OvlError | null = null
  #isClosed = false

  /** Loads what the disk has; `start` begins. Throws `data_corrupt`, `log_too_new`. */
  constructor(environment: DriverEnvironment, { self, machine = {} }: DriverOptions) {
    this.self = raftIdOf(self)
    this.#environment = environment
    this.#disk = environment.disk
    this.#state = new AppliedState(this.#disk, this.#disk.load(), machine)
    this.#planner = new BatchPlanner(this.#disk, this.#state)
    this.#incomingSnapshot = new IncomingSnapshot((offer) => environment.fetch(offer))
    this.#contacts = new LastContacts(() => environment.monotonic())
    this.#node = this.#createNode()
    // A late answer to a read of an earlier run of this process must not match a new read.
    const firstRead = (1 + environment.random(2 ** 30)) * 2 ** 20
    this.#reads = new ReadIndexRequests(firstRead, (context) => this.#node.readIndex(context))
  }

  /** The applied state, for reads. */
  get state(): Memtables {
    return this.#state.memtables
  }

  /** Read-only. */
  get raft(): Raft {
    return this.#node.raft
  }

  get applied(): EntryId {
    return this.#state.applied
  }

  get members(): Members {
    return this.#state.members
  }

  get role(): RaftRole {
    return this.#role.role
  }

  get failure(): OvlError | null {
    return this.#failure
  }

  /** A single server commits without others. */
  get isOnlyMember(): boolean {
    return isOnlyMember(this.#state.confState, this.self)
  }

  /** No proposal is pending and nothing is being written. */
  get isIdle(): boolean {
    return this.#proposals.queued === 0 && this.#proposals.pending.size === 0 && this.#batch === null
  }

  /** Whether `tick` must be called. A single server with nothing to do needs no timer. */
  get needsTicks(): boolean {
    if (this.#failure || this.#isClosed) return false
    if (!this.isOnlyMember) return true
    const hasWork = !this.role.isLeader || !this.isIdle || this.#state.hasUnflushed || this.#disk.hasStaleRows
    return hasWork && this.#batch === null
  }

  start(): void {
    if (this.isOnlyMember) this.#node.campaign()
  }

  tick(): void {
    this.#checkFiles()
    if (this.#failure) return
    this.#tick++
    this.#node.tick()
    this.#reads.tick()
    if (this.#tick >= this.#campaignAt) {
      this.#campaignAt = Number.POSITIVE_INFINITY
      if (this.raft.lead === NONE) this.#node.campaign()
    }
    if (!this.role.isLeader) this.#proposals.pending.expire(this.#tick - PROPOSAL_TIMEOUT_TICKS)
    for (const id of this.raft.tracker.ids) {
      // If the log was compacted past the snapshot meanwhile, the core sends nothing more until it gets this report.
      if (this.#snapshotPins.acknowledged(id, this.raft.tracker.get(id)!.match)) this.#node.reportSnapshot(id, true)
    }
    for (const id of this.#snapshotPins.tick(this.#tick)) this.#node.reportSnapshot(id, false)
  }

  /** Takes a message of another server. */
  receive(message: Message): void {
    if (this.#failure || this.#onRecovered) return
    this.#contacts.record(message, this.raft.term)
    const lastIndex = this.raft.log.lastIndex()
    // A leader sends a commit index only up to the entry that this server has acknowledged.
    if (message.type === "MsgHeartbeat" && message.commit > lastIndex)
      this.#fail(dataOutdated(lastIndex, message.commit))
    else if (message.type === "MsgSnap" && this.#needsSnapshot(message)) this.#incomingSnapshot.begin(message)
    else this.#node.step(message)
  }

  /** Returns an error if the command is refused at once. Otherwise calls `settle` once, later. */
  propose(command: ValidatedCommand, settle: (result: ProposalResult) => void): OvlError | null {
    if (this.#failure) return this.#failure
    const diskFull = command.needsSpace ? this.#disk.fullDiskError() : null
    if (diskFull) return diskFull
    // A single server is leader again as soon as its disk allows.
    if (this.raft.role !== "leader" && !this.isOnlyMember) return notLeader()
    return this.#proposals.add(command, settle)
  }

  /** Like `propose`, for a change that `memberChangeRefusal` allows. */
  proposeMemberChange(change: ConfChange, settle: (error: OvlError | null) => void): OvlError | null {
    if (this.#failure) return this.#failure
    if (this.raft.role !== "leader") return notLeader()
    if (this.#node.proposeConfChange(change) !== undefined) return notLeader()
    const entry = { term: this.raft.term, index: this.raft.log.lastIndex() }
    this.#proposals.pending.add(entry, this.#tick, (result) => settle("error" in result ? result.error : null))
    return null
  }

  /** Why the core would refuse the change; undefined if it would not. */
  memberChangeRefusal(change: ConfChange): string | undefined {
    return this.#node.whyNotConfChange(change)
  }

  /** Calls `settle` when reads show every write that any server acknowledged before this call. */
  readBarrier(settle: (error: OvlError | null) => void): void {
    if (this.#failure) settle(this.#failure)
    else if (this.isOnlyMember && this.role.isLeader) settle(null)
    else this.#reads.add(settle)
  }

  transfer(to: NodeId): void {
    this.#node.transferLeader(to)
  }

  /** Recent messages to this server were lost, perhaps with the offer of a snapshot: that is then repeated. */
  unreachable(id: NodeId): void {
    if (this.#failure) return
    this.#node.reportUnreachable(id)
    if (this.#snapshotPins.messagesLost(id)) this.#node.reportSnapshot(id, false)
  }

  /** The leader is known to be gone. A random delay keeps the followers from starting elections together. */
  leaderConnectionReset(): void {
    if (this.raft.role !== "follower") return
    this.#node.forgetLeader()
    this.#campaignAt = this.#tick + 1 + this.#environment.random(3)
  }

  /** Ends a `fetch`. `stage`: the fetched state; null if the fetch failed. */
  snapshotFetched(stage: Stage | null): void {
    const isWanted = !this.#failure && !this.#onRecovered
    this.#incomingSnapshot.fetched(isWanted ? stage : null, (offer) => {
      this.#node.step(offer)
      return this.raft.log.unstable.snapshot?.index === offer.snapshot?.index
    })
    if (!isWanted) stage?.discard()
  }

  /** The state at a snapshot's index, for the server that fetches it; undefined if it is no longer pinned. */
  pinnedSnapshot(index: number): ReadTables | undefined {
    return this.#snapshotPins.read(index, this.#tick)
  }

  /** Monotonic time of the last message of a server, or of the leader; null if there was none. */
  lastContact(id: NodeId | "leader"): number | null {
    return this.#contacts.of(id)
  }

  /**
   * Makes this server the only member, in a later term, and commits every entry of its log. Calls `settle` when that is
   * on disk; the server becomes leader soon after.
   */
  recoverAlone(settle: (error: OvlError | null) => void): void {
    const refusal = this.#failure ?? this.#disk.replacedError()
    if (refusal) return settle(refusal)
    this.#onRecovered = settle
    this.#proposals.refuseQueued(notLeader())
    this.#planner.discardPending()
  }

  /** Writes applied changes that are only in memory with the next batch. */
  requestFlush(): void {
    this.#planner.flushPolicy.request()
  }

  /** Ends all pending calls, and stops. */
  close(error: OvlError): void {
    this.#isClosed = true
    this.#proposals.failAll(error, this.isOnlyMember)
    this.#reads.failAll(error)
    this.#snapshotPins.close()
  }

  /** Carries out what the other methods recorded. */
  process(): void {
    if (this.#isProcessing || this.#failure || this.#isClosed) return
    this.#isProcessing = true
    try {
      do {
        this.#appendQueuedProposals()
        this.#reads.send()
        while (this.#hasReady()) this.#handleReady(this.#node.ready())
      } while (this.#writeNextBatch() || this.#hasReady())
      this.#reportRole()
    } catch (thrown) {
      this.#fail(asOvlError(thrown, "cannot run the store"))
    } finally {
      this.#isProcessing = false
    }
  }

  #hasReady(): boolean {
    return !this.#onRecovered && this.#node.hasReady()
  }

  #appendQueuedProposals(): void {
    if (this.#proposals.queued === 0 || this.#onRecovered) return
    if (this.raft.role !== "leader") return this.isOnlyMember ? undefined : this.#proposals.refuseQueued(notLeader())
    // Proposals that arrive during a disk write share the next batch, and one append to each follower.
    if (this.#batch) return
    if (this.isOnlyMember) this.#checkFiles()
    if (this.#replaced) return this.#proposals.refuseQueued(this.#replaced)
    this.counters.proposals += this.#proposals.appendQueued(this.#node, this.#planner.pending, this.#tick)
  }

  /**
   * A single server continues to serve reads, so that a backup can rescue what only its open file has. One of several
   * stops, so that the others continue without it.
   */
  #checkFiles(check?: FileCheck): void {
    this.#replaced = this.#disk.replacedError(check)
    if (!this.#replaced) return
    if (this.isOnlyMember) this.#proposals.pending.failAll(perhapsWritten(this.#replaced))
    else this.#fail(this.#replaced)
  }

  #handleReady(ready: Ready): void {
    const [first] = ready.entries
    if (first !== undefined) this.#proposals.pending.overwritten(first.index, first.term)
    this.#planner.pending.add(ready)
    if (ready.messages.length > 0) this.#send(ready.messages)
    if (ready.committedEntries.length > 0) this.#committed.add(ready.committedEntries, ready.messagesAfterApply)
    for (const { context, index } of ready.readStates) this.#reads.confirmed(context, index)
    this.#applyCommitted()
  }

  #send(messages: readonly Message[]): void {
    for (const { to, snapshot } of messages) {
      if (!snapshot) continue
      this.#snapshotPins.offered(to, snapshot.index)
      this.counters.snapshotsSent++
    }
    this.#environment.send(messages)
  }

  /** Applies committed entries in memory, up to a command that is too large for that: the next batch applies it. */
  #applyCommitted(): void {
    const applied: AppliedEntry[] = []
    while (!this.#committed.isEmpty && !this.#batch?.largeCommand) {
      const entries = this.#committed.nextGroup
      const done = this.#state.apply(entries, (entry) => this.#applyMemberChange(entry))
      for (const each of done) applied.push(each)
      if (done.length < entries.length) {
        this.#committed.removeApplied(done.length)
        break
      }
      for (const message of this.#committed.finishGroup()) this.#node.step(message)
    }
    this.#reportApplied(applied)
    this.#reads.applied(this.#state.applied.index)
  }

  #applyMemberChange(entry: Entry): ReturnType<OnConfChange> {
    if (this.#onRecovered) return null
    const change = confChangeOf(entry)
    const confState = this.#node.applyConfChange(change)
    this.requestFlush()
    this.#membersChanged = true
    return { confState, members: membersAfter(this.#state.members, change) }
  }

  /** Reports results to the store first, so that reads show them when their proposers are answered. */
  #reportApplied(entries: readonly AppliedEntry[]): void {
    if (entries.length === 0) return
    this.#planner.flushPolicy.applied(this.#tick)
    const results: AppliedCommand[] = []
    for (const { result } of entries) if (result) results.push(result)
    if (results.length > 0) this.#environment.onApplied(results)
    for (const { entry, result } of entries) this.#proposals.pending.applied(entry, result)
    if (!this.#membersChanged) return
    this.#membersChanged = false
    this.#environment.onMembers()
  }

  /** Starts the next disk write, if there is one. Returns whether it is already done. */
  #writeNextBatch(): boolean {
    if (this.#batch || this.#failure || this.#replaced || this.#tick < this.#writeNotBefore) return false
    const batch = this.#onRecovered ? this.#nextRecoveryBatch() : this.#nextBatch()
    if (batch === null) {
      this.#sendConfirmations(this.#planner.pending.takeMessages())
      return false
    }
    this.#batch = batch
    this.#disk.write(batch.batch, (error) => this.#batchEnded(batch, error))
    return this.#batch === null
  }

  #nextBatch(): BatchInProgress | null {
    return this.#planner.next(this.#committed.next, this.#incomingSnapshot.stage, this.#tick)
  }

  #batchEnded(batch: BatchInProgress, error: OvlError | null): void {
    this.#batch = null
    try {
      if (error === null) this.#batchWritten(batch)
      else if (error.code === "store_full") this.#diskFull(error)
      else this.#fail(error)
    } catch (thrown) {
      this.#fail(asOvlError(thrown, "cannot run the store"))
    }
    this.process()
  }

  #batchWritten({ batch, messages, snapshot, largeCommand, isRecovery }: BatchInProgress): void {
    this.#diskFullFailures = 0
    // Before anything is confirmed: the files may have been replaced during the write.
    this.#checkFiles("path")
    if (isRecovery) return this.#failure ? undefined : this.#recovered()
    if (snapshot) this.#snapshotInstalled(snapshot, batch.members!)
    else if (batch.applied) this.#state.flushed(largeCommand?.entry)
    if (largeCommand) {
      this.#committed.removeApplied(1)
      this.#reportApplied([largeCommand])
    }
    if (this.#failure) return
    this.#sendConfirmations(messages)
    this.#applyCommitted()
  }

  /** Messages that confirm a write. The core itself waits for some of them. */
  #sendConfirmations(messages: readonly Message[]): void {
    const toOthers = messages.filter(({ to }) => to !== this.self)
    if (toOthers.length > 0) this.#send(toOthers)
    for (const message of messages) if (message.to === this.self) this.#node.step(message)
  }

  #snapshotInstalled(snapshot: Snapshot, members: Members): void {
    this.#incomingSnapshot.installed()
    this.counters.snapshotsInstalled++
    this.#state.installed({ index: snapshot.index, term: snapshot.term }, snapshot.confState, members)
    // The snapshot contains the effects of the entries that were still to be applied.
    for (const message of this.#committed.clear()) this.#node.step(message)
    this.#proposals.pending.coveredBySnapshot(snapshot.index)
    this.#environment.onInstalled()
    this.#environment.onMembers()
  }

  /**
   * Nothing of the batch is on disk, and nothing of it was acknowledged: the server restarts its Raft core from the
   * disk, as after a crash. A single server then withdraws its last proposals, which no other server has seen: those
   * that need space fail, deletions are tried again.
   */
  #diskFull(error: OvlError): void {
    if (this.#diskFullFailures++ > 0) this.#writeNotBefore = this.#tick + DISK_FULL_RETRY_TICKS
    if (this.isOnlyMember) this.#proposals.withdrawAbove(this.#disk.lastIndex(), error)
    this.#incomingSnapshot.discard()
    this.#restartCore()
  }

  #restartCore(): void {
    this.#planner.discardPending()
    this.#committed.clear()
    this.#node = this.#createNode()
    this.#reportRole()
    if (this.isOnlyMember) this.#node.campaign()
  }

  /** Applies the rest of the log, then writes the new configuration. */
  #nextRecoveryBatch(): BatchInProgress {
    const disk = this.#disk
    while (this.#committed.isEmpty && this.#state.applied.index < disk.lastIndex()) {
      const entries = disk.entries(this.#state.applied.index + 1, disk.lastIndex() + 1, COMMIT_BATCH_MAX_BYTES)
      assert(entries !== undefined, "the log was compacted beyond the applied index")
      this.#committed.add(entries, [])
      this.#applyCommitted()
    }
    const largeEntry = this.#committed.next
    if (this.#state.isFlushing) return this.#planner.flush()
    if (largeEntry) return this.#planner.flush(largeEntry)
    return { batch: recoveryBatch(this.self, this.raft.term, disk, this.#state), messages: [], isRecovery: true }
  }

  #recovered(): void {
    const settle = this.#onRecovered
    this.#onRecovered = null
    this.#state.flushed()
    this.#proposals.pending.failAll(outcomeUnknown())
    const { confState, members } = this.#disk.load()
    this.#state.installed(this.#state.applied, confState, members)
    this.#restartCore()
    this.#environment.onMembers()
    settle?.(null)
  }

  /** Stops this server until the process is restarted. */
  #fail(error: OvlError): void {
    if (this.#failure) return
    this.#failure = error
    this.#environment.log.error("store stopped", { error: error.message })
    this.#proposals.failAll(error, this.isOnlyMember)
    this.#reads.failAll(error)
    this.#onRecovered?.(error)
    this.#onRecovered = null
    this.#role.stop()
    this.#environment.onRole(this.role)
    this.#environment.onFatal(error)
  }

  #reportRole(): void {
    const before = this.#role.update(this.raft)
    if (before === null) return
    if (before.isLeader && !this.role.isLeader) this.#proposals.pending.restartTimeouts(this.#tick)
    this.#environment.onRole(this.role)
  }

  #needsSnapshot({ term, snapshot }: Message): boolean {
    return snapshot !== undefined && term >= this.raft.term && snapshot.index > this.raft.log.committed
  }

  #createNode(): RaftNode {
    return new RaftNode(
      raftConfig(
        {
          id: this.self,
          storage: coreStorage(this.self, this.#disk, this.#state, () => this.#createSnapshot()),
          random: (below) => this.#environment.random(below),
        },
        {
          applied: this.#state.applied.index,
          disableProposalForwarding: true,
          log: (level, text) => (level === "error" || level === "warn") && this.#environment.log[level](text),
        },
      ),
    )
  }

  /** Pins the present state for a server that lags too far; undefined if too many states are pinned. */
  #createSnapshot(): Snapshot | undefined {
    const { applied, confState, members } = this.#state
    if (!this.#snapshotPins.pin(applied.index, this.#state.memtables, this.#tick)) return undefined
    return { ...applied, confState, data: new TextEncoder().encode(membersText(confState, members)) }
  }
}
