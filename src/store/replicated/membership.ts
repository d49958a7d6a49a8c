/** Implements `Replication` over the Raft driver: reports the servers' status and changes the Raft configuration. */
import type { Clock } from "../../base/clock.ts"
import type { OvlError } from "../../base/errors.ts"
import { MEMBER_LAG_MAX_ENTRIES } from "../../base/limits.ts"
import { RAFT_TICK_MS } from "../limits.ts"
import { raftIdOf } from "../../model/nodes/node.ts"
import { type NodeId, NONE } from "../../raft/types.ts"
import type { MemberProgress, Replication, ReplicationMember, ReplicationStatus } from "../replication.ts"
import type { RaftConsensus } from "./raft-consensus.ts"
import type { RaftDriver } from "./driver.ts"
import { notLeader } from "../errors.ts"
import {
  type MemberChange,
  memberLagging,
  memberRemoved,
  memberUnknown,
  quorumWouldBeLost,
  transferFailed,
} from "./member-changes.ts"
import { isMember, isVoter } from "../../raft/configuration.ts"

/** A leadership transfer fails after this time. */
const RAFT_TRANSFER_TIMEOUT_TICKS = 60

export class Membership implements Replication {
  readonly #driver: RaftDriver

  constructor(
    private readonly consensus: RaftConsensus,
    private readonly clock: Clock,
  ) {
    this.#driver = consensus.driver
  }

  flush(): Promise<void> {
    return this.consensus.flush()
  }

  isStalled(): boolean {
    return this.#driver.isStalled
  }

  status(): ReplicationStatus {
    const { raft, self, failure, applied, members } = this.#driver
    const { leaderId: lead, term } = this.#driver.role
    const lastIndex = raft.log.lastIndex()
    const ids = [...members.voters, ...members.learners].sort((a, b) => a - b)
    const name = (id: NodeId): string => members.nodes.get(id) ?? id.toString(16).padStart(12, "0")
    return {
      self: this.consensus.nodeId,
      role: this.#role(),
      leader: lead === NONE ? null : name(lead),
      term,
      commit: raft.commitIndex,
      applied: applied.index,
      lastIndex,
      lastTerm: raft.log.term(lastIndex) ?? 0,
      logEntries: lastIndex + 1 - raft.log.firstIndex(),
      lastContactMs: this.consensus.lastContactMs(),
      isSlow: this.#driver.isSlow,
      members: ids.map(
        (id): ReplicationMember => ({
          nodeId: name(id),
          voter: isVoter(this.#driver.members, id),
          leader: id === lead,
          progress: this.#progress(id, self),
        }),
      ),
      failure,
    }
  }

  onChange(listener: () => void): () => void {
    return this.consensus.onChange(listener)
  }

  async addLearner(nodeId: string, demotions?: number): Promise<void> {
    this.#checkIsLeader()
    const { members } = this.#driver
    const id = raftIdOf(nodeId, demotions)
    if (members.removed.has(id)) throw memberRemoved(nodeId)
    const known = members.nodes.get(id)
    // Raft ids are prefixes of node ids. The join procedure never hands out two node ids with the same prefix.
    if (known !== undefined && known !== nodeId) throw memberRemoved(nodeId)
    if (!isMember(this.#driver.members, id)) await this.#change("addLearnerNode", id, nodeId)
  }

  async promote(nodeId: string): Promise<void> {
    this.#checkIsLeader()
    const id = this.#idOf(nodeId)
    if (!isMember(this.#driver.members, id)) throw memberUnknown(nodeId)
    if (isVoter(this.#driver.members, id)) return
    const lag = this.#lag(id)
    if (lag > MEMBER_LAG_MAX_ENTRIES) throw memberLagging(nodeId, lag)
    await this.#change("addNode", id, nodeId)
  }

  async remove(nodeId: string): Promise<void> {
    this.#checkIsLeader()
    const id = this.#idOf(nodeId)
    if (this.#driver.members.removed.has(id)) return
    if (!isMember(this.#driver.members, id)) throw memberUnknown(nodeId)
    if (isVoter(this.#driver.members, id)) this.#checkQuorumWithout(id, nodeId)
    if (id === this.#driver.self) {
      // The next leader must remove this server: the caller repeats the request there.
      await this.transfer(null)
      throw notLeader()
    }
    await this.#change("removeNode", id, nodeId)
  }

  async transfer(nodeId: string | null): Promise<void> {
    this.#checkIsLeader()
    const to = nodeId === null ? this.#driver.successor() : this.#idOf(nodeId)
    if (to === this.#driver.self) return
    if (to === null) throw transferFailed("no other voter answers")
    if (!isVoter(this.#driver.members, to)) throw transferFailed(`${nodeId} has no vote`)
    this.#driver.transfer(to)
    this.consensus.scheduleProcess()
    const taken = await this.#leaderOtherThan(this.#driver.self)
    if (taken !== to)
      throw transferFailed(taken === null ? "no other server took over in time" : "another server took over")
  }

  recoverAlone(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#driver.recoverAlone((error) => (error ? reject(error) : resolve()))
      this.consensus.scheduleProcess()
    })
  }

  #idOf(nodeId: string): NodeId {
    return this.#driver.members.nodes.entries().find(([, each]) => each === nodeId)?.[0] ?? raftIdOf(nodeId)
  }

  #role(): ReplicationStatus["role"] {
    const { raft, self, role } = this.#driver
    if (!isMember(this.#driver.members, self)) return "outsider"
    if (role.isLeader) return "leader"
    if (!isVoter(this.#driver.members, self)) return "learner"
    return raft.role === "candidate" || raft.role === "preCandidate" ? "candidate" : "follower"
  }

  #progress(id: NodeId, self: NodeId): MemberProgress | null {
    const { raft, role } = this.#driver
    const progress = role.isLeader ? raft.progress(id) : undefined
    if (progress === undefined) return null
    const lastContactMs = id === self ? 0 : this.#contactMs(id)
    const disk = this.#driver.disks.describe(raft, id)
    return { match: progress.matchIndex, lag: this.#lag(id), state: progress.mode, lastContactMs, disk }
  }

  #contactMs(id: NodeId): number | null {
    const contactAt = this.#driver.lastContact(id)
    return contactAt === null ? null : this.clock.monotonic() - contactAt
  }

  #lag(id: NodeId): number {
    const { raft } = this.#driver
    return raft.log.lastIndex() - (raft.progress(id)?.matchIndex ?? 0)
  }

  #checkIsLeader(): void {
    if (this.#driver.failure) throw this.#driver.failure
    if (!this.#driver.role.isLeader) throw notLeader()
  }

  /** Refuses a removal after which the remaining servers that answer would not form a majority. */
  #checkQuorumWithout(id: NodeId, nodeId: string): void {
    const remaining = this.#driver.members.voters.filter((voter) => voter !== id)
    const live = remaining.filter((voter) => this.#driver.isReachable(voter)).length
    if (live < Math.floor(remaining.length / 2) + 1) throw quorumWouldBeLost(nodeId)
  }

  #change(type: MemberChange["type"], id: NodeId, nodeId: string): Promise<void> {
    return new Promise((resolve, reject) => {
      const settle = (error: OvlError | null): void => (error ? reject(error) : resolve())
      const error = this.#driver.proposeMemberChange({ type, id, nodeId }, settle)
      if (error) reject(error)
      else this.consensus.scheduleProcess()
    })
  }

  /** Resolves with the next leader, or with null after the timeout. */
  #leaderOtherThan(before: NodeId): Promise<NodeId | null> {
    return new Promise((resolve) => {
      const end = (leader: NodeId | null): void => {
        cancel()
        unlisten()
        resolve(leader)
      }
      const cancel = this.clock.after(RAFT_TRANSFER_TIMEOUT_TICKS * RAFT_TICK_MS, () => end(null))
      const unlisten = this.consensus.onChange(() => {
        const { leaderId: lead } = this.#driver.role
        if (lead !== NONE && lead !== before) end(lead)
      })
    })
  }
}
