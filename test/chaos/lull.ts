/** Holds the writing clients back for a while, so that a fault can hit a cluster with slow heartbeats. */
import { RAFT_SLOW_AFTER_TICKS, RAFT_TICK_MS } from "../../src/store/limits.ts"
import { outlast } from "../support/wait.ts"

/** The time without writes after which the servers have slowed down, with a margin for the last flush. */
export const UNTIL_IDLE_MS = RAFT_SLOW_AFTER_TICKS * RAFT_TICK_MS + 2_500

export class Lull {
  /** A writing client awaits this before each request. */
  over: Promise<void> = Promise.resolve()

  /** Resolves when the cluster is idle. The clients write again `furtherMs` after that. */
  begin(furtherMs: number): Promise<void> {
    this.over = outlast(UNTIL_IDLE_MS + furtherMs)
    return outlast(UNTIL_IDLE_MS)
  }
}
