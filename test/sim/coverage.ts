/**
 * Counts the situations that simulations have met. A run over many seeds must meet each at least once: an invariant that
 * holds where nothing happens proves nothing.
 */

export const SITUATIONS = [
  // Network.
  "message lost",
  "message repeated",
  "message filtered by type",
  "stale message",
  "stale message from before a restart",
  "path full",
  "path stalled",
  "partition both ways",
  "partition one-way",
  // Processes, clocks and disks.
  "crash",
  "crash during a write",
  "crash lost written entries",
  "crash kept an unacknowledged write",
  "crash lost a vote",
  "all servers crashed at once",
  "pause longer than an election",
  "clock drift",
  "disk slower than an election",
  "disk failed",
  "disk full",
  "no room for keys",
  "write refused by a full disk",
  "fail-stop",
  "entries recovered from the write-ahead file",
  "torn record dropped",
  // Raft core.
  "leader",
  "leader of a single voter",
  "election without a leader",
  "leader without a quorum stepped down",
  "conflicting entries truncated",
  "entry of an earlier term committed",
  "log compacted",
  "follower's log replaced by a snapshot",
  "snapshot transfer failed",
  "snapshot discarded as outdated",
  "leadership transferred",
  "read waited for the first commit of a leader",
  "read answered during a leader change",
  // The slow pace.
  "fault of an idle leader",
  "fault of an idle follower",
  "idle leader cut off",
  "idle beside an older server",
  "server downgraded",
  // Membership.
  "learner joined",
  "learner promoted",
  "client became a server",
  "learner added before its first start",
  "leader changed while a client became a server",
  "client crashed while it became a server",
  "member removed",
  "former leader removed",
  "members changed during a partition",
  "member change refused",
  "disk lost, server replaced",
  // Clients.
  "write acknowledged",
  "write refused",
  "write of unknown outcome was committed",
  "write of unknown outcome was lost",
  "compare failed",
  "read answered",
  "log replayed after a crash",
] as const

export type Situation = (typeof SITUATIONS)[number]

export class SituationCounts {
  private readonly counts = new Map<Situation, number>()

  add(situation: Situation, count = 1): void {
    this.counts.set(situation, (this.counts.get(situation) ?? 0) + count)
  }

  get(situation: Situation): number {
    return this.counts.get(situation) ?? 0
  }

  merge(other: Iterable<[Situation, number]>): void {
    for (const [situation, count] of other) this.add(situation, count)
  }

  entries(): [Situation, number][] {
    return SITUATIONS.map((situation) => [situation, this.get(situation)])
  }

  neverMet(): Situation[] {
    return SITUATIONS.filter((situation) => this.get(situation) === 0)
  }
}
