/**
 * Decides what is written to disk next. The core asks for writes faster than a disk does them: while one batch is written,
 * `PendingWrites` collects the next one, so that many entries share one commit.
 */
import { assert } from "../../base/assert.ts"
import type { Message } from "../../raft/message.ts"
import type { Ready } from "../../raft/node.ts"
import { type ConfState, type Entry, type HardState, type NodeId, NONE, type Snapshot } from "../../raft/types.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { Stage } from "../tables/backend.ts"
import type { AppliedState } from "./applied-state.ts"
import { compactionIndex } from "./compaction.ts"
import { FlushPolicy } from "./flush-policy.ts"
import type { Members, RaftDisk, WriteBatch } from "./raft-disk.ts"
import { membersOfText } from "./raft-rows.ts"

/** A batch that writes only what `fields` names. */
export function writeBatch(fields: Partial<WriteBatch>): WriteBatch {
  return {
    installState: null,
    resetLogTo: undefined,
    entries: [],
    hardState: undefined,
    flush: null,
    largeCommand: null,
    applied: undefined,
    confState: undefined,
    members: undefined,
    compactTo: 0,
    isUrgent: false,
    ...fields,
  }
}

/**
 * The first batch of a new cluster's first server: a snapshot at entry 1 with this server as the only voter. The tables
 * stay as they are, so that a store from before there was a log keeps its data.
 */
export function bootstrapBatch(self: NodeId, nodeId: string): WriteBatch {
  const first = { index: 1, term: 1 }
  return writeBatch({
    resetLogTo: first,
    hardState: { term: 1, vote: 0, commit: 1 },
    applied: first,
    confState: onlyVoter(self),
    members: { nodes: new Map([[self, nodeId]]), removed: new Set() },
    isUrgent: true,
  })
}

/** Makes this server the only member, in a term above all that it knows, and commits every entry of its log. */
export function recoveryBatch(self: NodeId, term: number, disk: RaftDisk, state: AppliedState): WriteBatch {
  const { nodes, removed } = state.members
  const others = [...nodes.keys()].filter((id) => id !== self)
  const members: Members = { nodes: new Map([[self, nodes.get(self)!]]), removed: new Set([...removed, ...others]) }
  const nextTerm = Math.max(term, disk.load().hardState?.term ?? 0) + 1
  const hardState = { term: nextTerm, vote: NONE, commit: disk.lastIndex() }
  return writeBatch({ ...state.beginFlush(), hardState, confState: onlyVoter(self), members })
}

function onlyVoter(self: NodeId): ConfState {
  return { voters: [self], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
}

/** A batch that is being written, and the work that follows once it is durable. */
export interface BatchInProgress {
  readonly batch: WriteBatch
  /** Messages that confirm what the batch writes. */
  readonly messages: readonly Message[]
  /** The snapshot that the batch installs. */
  readonly snapshot?: Snapshot
  readonly largeCommand?: LargeCommand
  /** The batch makes this server the only member. */
  readonly isRecovery?: boolean
}

/** A committed command that the batch applies. `result` is set when the disk has done so. */
interface LargeCommand {
  readonly entry: Entry
  result: AppliedCommand | null
}

export class BatchPlanner {
  readonly #disk: RaftDisk
  readonly #state: AppliedState
  readonly flushPolicy = new FlushPolicy()
  #pending = new PendingWrites()

  constructor(disk: RaftDisk, state: AppliedState) {
    this.#disk = disk
    this.#state = state
  }

  /** What the next batch will contain so far. */
  get pending(): PendingWrites {
    return this.#pending
  }

  discardPending(): void {
    this.#pending = new PendingWrites()
  }

  /**
   * The next batch; null if nothing has to be written. `committed`: the next entry to apply, if its command is too large
   * to be applied in memory. `stage`: the fetched state that belongs to a pending snapshot.
   */
  next(committed: Entry | undefined, stage: Stage | null, tick: number): BatchInProgress | null {
    const { snapshot } = this.#pending
    if (snapshot && this.#state.hasUnflushed) return this.flush()
    if (snapshot) return this.#install(snapshot, stage)
    const flushes = committed !== undefined || this.flushPolicy.isDue(this.#state, tick)
    const compactTo = compactionIndex(this.#disk, this.#state.flushedEntry.index)
    if (!this.#pending.mustSync && !flushes && compactTo === 0 && !this.#disk.hasStaleRows) return null
    const { entries, hardState, messages } = this.#takePending()
    // A single server has no heartbeats to send and no followers to feed while it waits for its disk.
    const isAlone = this.#state.members.nodes.size === 1
    const isUrgent = (entries.length <= 1 || isAlone) && !flushes && compactTo === 0
    const batch = writeBatch({ entries, hardState, compactTo, isUrgent })
    if (!flushes) return { batch, messages }
    // A flush that failed is repeated unchanged, before anything else is applied on disk.
    const isRepeated = this.#state.isFlushing
    if (!isRepeated) this.flushPolicy.started()
    return this.flush(isRepeated ? undefined : committed, { ...batch }, messages)
  }

  /** Writes what is applied only in memory, then applies `largeEntry` on disk. */
  flush(largeEntry?: Entry, batch: WriteBatch = writeBatch({}), messages: readonly Message[] = []): BatchInProgress {
    const flushed = { ...batch, ...this.#state.beginFlush() }
    if (largeEntry === undefined) return { batch: flushed, messages }
    const large: LargeCommand = { entry: largeEntry, result: null }
    const largeCommand = this.#state.largeCommand(largeEntry, (result) => {
      large.result = result
    })
    const applied = { index: largeEntry.index, term: largeEntry.term }
    return { batch: { ...flushed, largeCommand, applied }, messages, largeCommand: large }
  }

  /** Replaces state and log by the fetched state. */
  #install(snapshot: Snapshot, installState: Stage | null): BatchInProgress {
    assert(installState !== null, "a snapshot is to be installed whose state was not fetched")
    const { entries, hardState, messages } = this.#takePending()
    const { index, term, confState } = snapshot
    const { members } = membersOfText(new TextDecoder().decode(snapshot.data))
    const at = { index, term }
    const batch = writeBatch({ installState, resetLogTo: at, entries, hardState, applied: at, confState, members })
    return { batch, messages, snapshot }
  }

  #takePending(): PendingWrites {
    const pending = this.#pending
    this.#pending = new PendingWrites()
    return pending
  }
}

export class PendingWrites {
  entries: Entry[] = []
  /** Size of the entries' data. */
  bytes = 0
  hardState: HardState | undefined
  snapshot: Snapshot | undefined
  /** Whether `messages` must wait until this is on disk. */
  mustSync = false
  messages: Message[] = []

  add({ entries, hardState, snapshot, messagesAfterAppend, mustSync }: Ready): void {
    if (snapshot !== undefined) {
      // It replaces the log, including entries that are not written yet.
      this.#removeFrom(0)
      this.snapshot = snapshot
    }
    const [first] = entries
    if (first !== undefined) this.#removeFrom(first.index)
    for (const entry of entries) {
      this.entries.push(entry)
      this.bytes += entry.data.length
    }
    this.hardState = hardState ?? this.hardState
    this.mustSync ||= mustSync || snapshot !== undefined
    for (const message of messagesAfterAppend) this.messages.push(message)
  }

  /** The messages that waited, if there is nothing that they have to wait for. */
  takeMessages(): readonly Message[] {
    const { messages } = this
    this.messages = []
    return messages
  }

  /** Removes entries from `index` on, which will never be written, and the messages that would have confirmed them. */
  #removeFrom(index: number): void {
    const first = this.entries[0]?.index
    if (first === undefined || first + this.entries.length <= index) return
    for (const { data } of this.entries.splice(Math.max(0, index - first))) this.bytes -= data.length
    this.messages = this.messages.filter((m) => m.type !== "MsgAppResp" || m.reject || m.index < index)
  }
}
