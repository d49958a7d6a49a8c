/**
 * Tracks on a leader the free disk space of all servers, and decides which commands are refused for lack of space. A
 * committed command cannot be refused any more, so it is admitted only if there is room to apply it. Followers report
 * their room with each answer to a heartbeat; a follower that has not reported yet counts as having room.
 */
import { hasMajority } from "../../raft/configuration.ts"
import type { DiskRoom, Message } from "../../raft/messages.ts"
import type { Raft } from "../../raft/raft.ts"
import type { NodeId } from "../../raft/types.ts"
import { KEY_ROOM_MIN_BYTES, RAFT_TICK_MS } from "../limits.ts"
import type { MemberDisk } from "../replication.ts"
import type { SpaceUse } from "../state/commands.ts"
import type { RaftDisk } from "./raft-disk.ts"

/** A server that answers counts as stalled when it lacks entries and stores none for this many ticks. */
const STALL_TICKS = 100
/** A server that has disk space and is loading a snapshot counts as stalled only after this many ticks. */
const SNAPSHOT_STALL_TICKS = 2_400
/** Writes of the cluster's own records count as refused when a record of this size no longer fits. */
const RECORD_ROOM_MIN_BYTES = 16_384

type Growth = Exclude<SpaceUse, "none">

interface Follower {
  /** The disk space that the follower last reported; undefined for a server that does not report its space. */
  room: DiskRoom | undefined
  /** The number of reports that this leader has received from the follower. */
  reports: number
  /**
   * The part of the disk space of all commands admitted by this leader that the follower's reported `room` already
   * accounts for.
   */
  coveredBytes: number
  /**
   * Once the follower has the log up to `index`, the free space that it reports accounts for `settledBytes` of the disk
   * space of the admitted commands.
   */
  mark: { index: number; settledBytes: number }
  matchIndex: number
  stalledTicks: number
}

export class MemberDisks {
  /** The followers that have answered a heartbeat of this leader. */
  readonly #followers = new Map<NodeId, Follower>()
  /** The total disk space of all admitted commands, and of the admitted commands that already have a result. */
  #admittedBytes = 0
  #settledBytes = 0

  constructor(
    private readonly disk: Pick<RaftDisk, "room">,
    private readonly isReachable: (id: NodeId) => boolean,
  ) {}

  /** Adds this server's free disk space to an outgoing heartbeat response. */
  annotate(message: Message): Message {
    return message.type === "heartbeatResponse" ? { ...message, room: this.disk.room() } : message
  }

  /** Records the disk space in a follower's heartbeat response. Call after the Raft core has received the message. */
  record(raft: Raft, message: Message): void {
    if (message.type !== "heartbeatResponse" || message.term !== raft.term) return
    const progress = raft.progress(message.from)
    if (!progress) return
    const { matchIndex } = progress
    const mark = { index: raft.log.lastIndex(), settledBytes: this.#settledBytes }
    const follower = this.#followers.get(message.from)
    const { room } = message
    if (!follower) {
      const coveredBytes = mark.settledBytes
      this.#followers.set(message.from, { room, reports: 1, coveredBytes, mark, matchIndex, stalledTicks: 0 })
      return
    }
    follower.room = room
    follower.reports++
    if (matchIndex < follower.mark.index) return
    follower.coveredBytes = follower.mark.settledBytes
    follower.mark = mark
  }

  tick(raft: Raft): void {
    for (const [id, follower] of this.#followers) {
      const matchIndex = raft.progress(id)?.matchIndex
      if (matchIndex === undefined || !this.isReachable(id)) {
        this.#followers.delete(id)
        continue
      }
      const isWaiting = matchIndex === follower.matchIndex && matchIndex < raft.log.lastIndex()
      follower.stalledTicks = isWaiting ? follower.stalledTicks + 1 : 0
      follower.matchIndex = matchIndex
    }
  }

  /**
   * Returns a function that says whether the follower has measured its room since this call, or has stopped answering.
   * That takes two reports, because the first may have been on its way already.
   */
  awaitReport(id: NodeId): () => boolean {
    const follower = this.#followers.get(id)!
    const wanted = follower.reports + 2
    return () => this.#followers.get(id) !== follower || follower.reports >= wanted
  }

  /** Counts the disk space of an admitted command as taken, until `settled` is called with the same number of bytes. */
  admitted(bytes: number): void {
    this.#admittedBytes += bytes
  }

  settled(bytes: number): void {
    this.#settledBytes += bytes
  }

  /**
   * Returns the server whose disk causes a command of `bytes` to be refused, or null if the command is admitted. The
   * leader and a majority must have room. Users' keys must also fit on every other voter, so that they cannot fill any
   * voter's disk. A voter is exempt if it has stalled already or other files have filled its disk: one server's fault
   * must not block key writes in the whole cluster.
   */
  refusedBy(raft: Raft, use: Growth, bytes: number): NodeId | null {
    return this.#lacks(raft, raft.id, use, bytes) ? raft.id : this.#refusedByFollower(raft, use, bytes)
  }

  /**
   * Returns a voter that as leader could admit the key writes that this leader refuses because other files fill its
   * disk, or null if no voter could.
   */
  betterLeader(raft: Raft): NodeId | null {
    if (!this.disk.room().isCrowded || !this.#lacks(raft, raft.id, "keys", 0)) return null
    if (this.#refusedByFollower(raft, "keys", 0) !== null) return null
    const able = raft.configuration.voters.filter((id) => this.#isAble(raft, id, "keys", 0))
    if (!hasMajority(raft.configuration, (id) => able.includes(id))) return null
    return able.find((id) => raft.progress(id)!.matchIndex >= raft.commitIndex) ?? null
  }

  /** Returns the log index that all followers have stored, except followers that do not answer or have stalled. */
  replicatedIndex(raft: Raft): number {
    let index = Number.POSITIVE_INFINITY
    for (const [id, { matchIndex }] of this.#followers)
      if (!this.#hasStalled(raft, id)) index = Math.min(index, matchIndex)
    return index
  }

  describe(raft: Raft, id: NodeId): MemberDisk {
    const uses = ["records", "keys"] as const
    const stalledTicks = this.#hasStalled(raft, id) ? this.#followers.get(id)!.stalledTicks : null
    return {
      noRoomFor: uses.find((use) => this.#lacks(raft, id, use, 0)) ?? null,
      refuses: uses.find((use) => this.refusedBy(raft, use, 0) === id) ?? null,
      stalledMs: stalledTicks === null ? null : stalledTicks * RAFT_TICK_MS,
    }
  }

  #refusedByFollower(raft: Raft, use: Growth, bytes: number): NodeId | null {
    const { id: self, configuration } = raft
    let lacking: NodeId | null = null
    for (const id of configuration.voters) {
      if (id === self || !this.#lacks(raft, id, use, bytes)) continue
      if (use === "keys" && !this.#followers.get(id)!.room!.isCrowded && !this.#hasStalled(raft, id)) return id
      lacking ??= id
    }
    if (lacking === null) return null
    return hasMajority(configuration, (id) => id === self || this.#isAble(raft, id, use, bytes)) ? null : lacking
  }

  #isAble(raft: Raft, id: NodeId, use: Growth, bytes: number): boolean {
    return this.#followers.has(id) && !this.#hasStalled(raft, id) && !this.#lacks(raft, id, use, bytes)
  }

  #lacks(raft: Raft, id: NodeId, use: Growth, bytes: number): boolean {
    const follower = this.#followers.get(id)
    const room = id === raft.id ? this.disk.room() : follower?.room
    if (!room) return false
    // Do not subtract the commands that a stalled follower has yet to store: they say nothing about its room.
    const coveredBytes = follower && !this.#hasStalled(raft, id) ? follower.coveredBytes : this.#settledBytes
    const left = (use === "keys" ? room.keyBytes : room.recordBytes) - (this.#admittedBytes - coveredBytes)
    return left < Math.max(bytes, use === "keys" ? KEY_ROOM_MIN_BYTES : RECORD_ROOM_MIN_BYTES)
  }

  #hasStalled(raft: Raft, id: NodeId): boolean {
    const follower = this.#followers.get(id)
    if (!follower || follower.stalledTicks < STALL_TICKS) return false
    const hasRoom = (follower.room?.keyBytes ?? KEY_ROOM_MIN_BYTES) >= KEY_ROOM_MIN_BYTES
    return !hasRoom || raft.progress(id)?.mode !== "snapshot" || follower.stalledTicks >= SNAPSHOT_STALL_TICKS
  }
}
