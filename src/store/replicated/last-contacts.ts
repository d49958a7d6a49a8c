/**
 * Time of the last message from each other server, for status output and for decisions that do no harm if they are
 * wrong.
 */
import { MEMBER_LIVE_MAX_MS } from "../../base/limits.ts"
import type { Message } from "../../raft/messages.ts"
import type { NodeId } from "../../raft/types.ts"

export class LastContacts {
  readonly #lastMessageAt = new Map<NodeId, number>()
  #lastLeaderMessageAt: number | null = null

  constructor(private readonly now: () => number) {}

  /**
   * Records the arrival of a message. `term` is this server's term: a message from the leader of an earlier term does
   * not count as contact with the leader.
   */
  record({ type, from, term: theirs }: Message, term: number): void {
    const now = this.now()
    this.#lastMessageAt.set(from, now)
    const isLeaders = type === "appendEntries" || type === "heartbeat" || type === "installSnapshot"
    if (isLeaders && theirs >= term) this.#lastLeaderMessageAt = now
  }

  isRecent(id: NodeId): boolean {
    const at = this.of(id)
    return at !== null && this.now() - at <= MEMBER_LIVE_MAX_MS
  }

  /** Returns the monotonic time of the last message from a server or from the leader; null if none has arrived. */
  of(id: NodeId | "leader"): number | null {
    return (id === "leader" ? this.#lastLeaderMessageAt : this.#lastMessageAt.get(id)) ?? null
  }
}
