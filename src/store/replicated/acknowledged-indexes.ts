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

/**
 * The longest time that changes of the servers' acknowledged log indexes stay unsaved while they wait for a batch that
 * writes to the tables anyway.
 */
const UNSAVED_MAX_TICKS = 20

export class AcknowledgedIndexes {
  /**
   * The log index that each server has acknowledged. The map is replaced on each change, so the indexes are saved
   * exactly when the disk holds the same object.
   */
  #indexes: IndexesByServer
  #unsavedTicks = 0
  #ticks = 0

  constructor(private readonly disk: RaftDisk) {
    this.#indexes = disk.load().acknowledged
  }

  /** Returns the log index that the server has acknowledged, or 0 if none is known. */
  of(server: NodeId): number {
    return this.#indexes.get(server) ?? 0
  }

  /**
   * Counts the ticks for which the servers' acknowledged log indexes are unsaved and, on a leader, updates these
   * indexes from the replication progress. Call it on each tick.
   */
  tick(raft: Raft): void {
    this.#ticks++
    this.#unsavedTicks = this.isSaved ? 0 : this.#unsavedTicks + 1
    for (const server of membersOf(raft))
      this.record(raft, { server, index: Math.min(raft.commitIndex, raft.progress(server)?.matchIndex ?? 0) })
  }

  /**
   * Records a server's acknowledged index. Call this after the Raft core has received the message with the index,
   * because the index holds only from that message's term on.
   */
  record(raft: Raft, { server, index }: Acknowledgement): void {
    if (server === raft.id || index <= this.of(server) || !isMember(raft.configuration, server)) return
    const memberIndexes = [...this.#indexes].filter(([id]) => isMember(raft.configuration, id))
    this.#indexes = new Map(memberIndexes).set(server, index)
  }

  /**
   * Returns the acknowledged indexes if the next batch should write them. `isFlushing` says that the batch writes to
   * the tables anyway.
   */
  takeUnsaved(isFlushing: boolean): IndexesByServer | undefined {
    const isDue = isFlushing || this.#unsavedTicks >= UNSAVED_MAX_TICKS
    if (!isDue || this.isSaved || this.disk.fullDiskError()) return undefined
    this.#unsavedTicks = 0
    return this.#indexes
  }

  /** Adds to an outgoing message the acknowledged index that its receiver checks or records. */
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

  get isSaved(): boolean {
    return this.#indexes === this.disk.load().acknowledged
  }
}

/**
 * Returns `data_outdated` if the message shows that this server's log lacks an entry that the server had acknowledged,
 * otherwise null.
 */
export function outdatedLogError({ id, log }: Raft, message: Message): OvlError | null {
  if (message.type !== "heartbeat") {
    const index = message.acknowledged?.server === id ? message.acknowledged.index : 0
    return index > log.lastIndex() ? dataOutdated(log.lastIndex(), index) : null
  }
  // A leader sends a commit index only up to the entry that this server has acknowledged.
  const { leaderCommit, commitTerm } = message
  // An old copy of the log may end with entries that were never committed, and were replaced later.
  const isReplaced = commitTerm !== undefined && (log.term(leaderCommit) ?? commitTerm) !== commitTerm
  return leaderCommit > log.lastIndex() || isReplaced ? dataOutdated(log.lastIndex(), leaderCommit) : null
}

function membersOf({ configuration }: Raft): NodeId[] {
  return [...configuration.voters, ...configuration.learners]
}
