/** Chooses a leader's successor, and hands leadership over when the leader's disk stalls or is full. */
import type { Log } from "../../base/log.ts"
import type { Raft } from "../../raft/raft.ts"
import type { NodeId } from "../../raft/types.ts"
import type { MemberDisks } from "./member-disks.ts"

/** Interval between a leader's attempts to hand over to a server that has room on its disk. */
const HAND_OVER_TICKS = 20
/**
 * A leader whose disk write takes this long transfers leadership. Otherwise its heartbeats would keep it the leader of
 * a cluster that cannot write.
 */
const WRITE_STALL_TICKS = 100

export class HandOver {
  constructor(
    private readonly disks: MemberDisks,
    private readonly isReachable: (id: NodeId) => boolean,
    private readonly log: Log,
  ) {}

  /** On a leader, returns the other reachable voter with the longest log, or null if no other voter is reachable. */
  successor(raft: Raft): NodeId | null {
    const others = raft.configuration.voters.filter((voter) => voter !== raft.id && this.isReachable(voter))
    const match = (id: NodeId): number => raft.progress(id)?.matchIndex ?? 0
    return others.reduce<NodeId | null>((best, id) => (best === null || match(id) > match(best) ? id : best), null)
  }

  /**
   * Transfers leadership if the disk write in progress, which is `writeTicks` old, has stalled. The Raft core transfers
   * only to a server that has written the whole log, so no transfer happens while all disks stall on an entry.
   */
  ifDiskStalls(raft: Raft, writeTicks: number): void {
    if (raft.role !== "leader" || writeTicks < WRITE_STALL_TICKS) return
    if (writeTicks === WRITE_STALL_TICKS) this.log.warn("disk write stalls: transferring leadership")
    const successor = this.successor(raft)
    if (successor !== null) raft.transfer(successor)
  }

  ifDiskIsFull(raft: Raft, tick: number): void {
    if (raft.role !== "leader" || tick % HAND_OVER_TICKS !== 0) return
    const successor = this.disks.betterLeader(raft)
    if (successor === null) return
    this.log.warn("disk full: transferring leadership")
    raft.transfer(successor)
  }
}
