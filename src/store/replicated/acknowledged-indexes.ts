/**
 * Detects a server that runs on an old copy of its data. Raft does not: a new leader would repair its log, and its vote
 * could elect a server that lacks committed entries. So every server stores, for each other one, the index up to which
 * that server had the committed log on disk. The leader spreads these indexes with its heartbeats.
 */
import type { OvlError } from "../../base/errors.ts"
import { isMember } from "../../raft/configuration.ts"
import type { Acknowledgement, Message } from "../../raft/messages.ts"
import type { Raft } from "../../raft/raft.ts"
import type { NodeId } from "../../raft/types.ts"
import { dataOutdated } from "../tables/backend.ts"
import type { IndexesByServer, RaftDisk } from "./raft-disk.ts"

/** Longest time that a change waits for a batch that writes to the tables anyway. */
const UNSAVED_MAX_TICKS = 20

export class AcknowledgedIndexes {
  readonly #disk: RaftDisk
  /** Replaced on each change, so that it is saved if the disk has the same object. */
  #indexes: IndexesByServer
  #unsavedTicks = 0
  #ticks = 0

  constructor(disk: RaftDisk) {
    this.#disk = disk
    this.#indexes = disk.load().acknowledged
  }

  /** 0 if unknown. */
  of(server: NodeId): number {
    return this.#indexes.get(server) ?? 0
  }

  /** On a leader, also records the progress of the other members. */
  tick(raft: Raft): void {
    this.#ticks++
    this.#unsavedTicks = this.#isSaved ? 0 : this.#unsavedTicks + 1
    for (const server of membersOf(raft))
      this.record(raft, { server, index: Math.min(raft.commitIndex, raft.progress(server)?.matchIndex ?? 0) })
  }

  /** Call it after the core has received the message: the index holds from that message's term on. */
  record(raft: Raft, { server, index }: Acknowledgement): void {
    if (server === raft.id || index <= this.of(server) || !isMember(raft.configuration, server)) return
    const ofMembers = [...this.#indexes].filter(([id]) => isMember(raft.configuration, id))
    this.#indexes = new Map(ofMembers).set(server, index)
  }

  /** The indexes, if the next batch should write them. `isFlushing`: that batch writes to the tables anyway. */
  takeUnsaved(isFlushing: boolean): IndexesByServer | undefined {
    const isDue = isFlushing || this.#unsavedTicks >= UNSAVED_MAX_TICKS
    if (!isDue || this.#isSaved || this.#disk.fullDiskError()) return undefined
    this.#unsavedTicks = 0
    return this.#indexes
  }

  /** Adds to an outgoing message what its receiver checks or records. */
  annotate(raft: Raft, message: Message): Message {
    switch (message.type) {
      case "heartbeat": {
        const others = membersOf(raft).filter((id) => id !== message.to)
        const server = others[this.#ticks % others.length] ?? raft.id
        const index = server === raft.id ? raft.applicableIndex : this.of(server)
        return { ...message, commitTerm: raft.log.term(message.leaderCommit), acknowledged: { server, index } }
      }
      case "requestPreVote":
      case "preVoteResponse":
      case "requestVote":
      case "voteResponse":
        return { ...message, acknowledged: { server: message.to, index: this.of(message.to) } }
      default:
        return message
    }
  }

  get #isSaved(): boolean {
    return this.#indexes === this.#disk.load().acknowledged
  }
}

/** `data_outdated` if the message shows that this server's log lacks an entry that it had acknowledged; else null. */
export function outdatedLogError({ id, log }: Raft, message: Message): OvlError | null {
  if (message.type !== "heartbeat") {
    const index = message.acknowledged?.server === id ? message.acknowledged.index : 0
    return index > log.lastIndex() ? dataOutdated(log.lastIndex(), index) : null
  }
  // A leader sends a commit index only up to the entry that this server has acknowledged.
  const { leaderCommit, commitTerm } = message
  // The copy may end with entries that were never committed, and were replaced later.
  const isReplaced = commitTerm !== undefined && (log.term(leaderCommit) ?? commitTerm) !== commitTerm
  return leaderCommit > log.lastIndex() || isReplaced ? dataOutdated(log.lastIndex(), leaderCommit) : null
}

function membersOf({ configuration }: Raft): NodeId[] {
  return [...configuration.voters, ...configuration.learners]
}
