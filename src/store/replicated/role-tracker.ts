/** Follows the role of this server and counts changes of the leader. */
import type { Raft } from "../../raft/raft.ts"
import { type NodeId, NONE } from "../../raft/types.ts"
import type { DriverCounters, RaftRole } from "./driver-environment.ts"

export class RoleTracker {
  #role: RaftRole = { isLeader: false, leaderId: NONE, term: 0 }
  /** The last leader that was known. */
  #lastLeader: NodeId = NONE

  constructor(private readonly counters: DriverCounters) {}

  get role(): RaftRole {
    return this.#role
  }

  /** Updates the role from the Raft core. Returns the previous role if role, leader or term changed, else null. */
  update({ role, leader, term }: Raft): RaftRole | null {
    const before = this.#role
    const isLeader = role === "leader"
    if (isLeader === before.isLeader && leader === before.leaderId && term === before.term) return null
    this.#role = { isLeader, leaderId: leader, term }
    if (isLeader && !before.isLeader) this.counters.electionsWon++
    if (leader !== NONE && leader !== this.#lastLeader) {
      this.counters.leaderChanges++
      this.#lastLeader = leader
    }
    return before
  }

  /** Records that this server has stopped: it neither leads nor knows a leader. */
  stop(): void {
    this.#role = { ...this.#role, isLeader: false, leaderId: NONE }
  }
}
