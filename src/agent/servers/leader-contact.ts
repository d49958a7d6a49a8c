/** Whether a call to the leader is worth its timeout. Work that can be done without a server does not wait for one. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { BatchSource } from "../components.ts"

/** After a call without an answer, the leader counts as lost for this long. */
const LOST_FOR_MS = 5_000
/** Failures that last this long are more than an election. A runtime's call leaves time for one more try. */
const OUTAGE_AFTER_MS = 6_000
/** A failure this long after the previous one begins a new series. */
const SERIES_GAP_MS = 30_000

export class LeaderContact {
  /** The first and the last of the calls that have failed in a row, on the monotonic clock. */
  #failures: { first: number; last: number } | null = null
  /** Whether the leader has answered this node's last heartbeat. */
  hasHeartbeat = true

  constructor(
    private readonly clock: Clock,
    private readonly isFollowing: () => boolean,
  ) {}

  get isUp(): boolean {
    return this.isFollowing() && this.#sinceFailureMs() >= LOST_FOR_MS
  }

  /** False also while a server without a majority keeps the stream open. The catalog then shows no failure of a node. */
  get isCatalogCurrent(): boolean {
    return this.isFollowing() && this.hasHeartbeat
  }

  /** True if waiting a few seconds for a leader has not helped a moment ago. */
  get isOutage(): boolean {
    const { first = 0, last = 0 } = this.#failures ?? {}
    return !this.isUp && this.#sinceFailureMs() < SERIES_GAP_MS && last - first >= OUTAGE_AFTER_MS
  }

  /** A new stream, or a change, shows that a server answers again. */
  applyBatch({ opening, changes }: ChangeBatch, source: BatchSource): void {
    if (source === "cluster" && (opening || changes.length > 0)) this.#failures = null
  }

  /** Makes a call of the cluster, and notes whether it was answered. */
  async call<T>(send: () => Promise<T>): Promise<T> {
    const sentAt = this.clock.monotonic()
    try {
      const answer = await send()
      this.#failures = null
      return answer
    } catch (error) {
      const first = this.#failures && this.#sinceFailureMs() < SERIES_GAP_MS ? this.#failures.first : sentAt
      if (asOvlError(error).kind === "unavailable") this.#failures = { first, last: this.clock.monotonic() }
      throw error
    }
  }

  #sinceFailureMs(): number {
    return this.clock.monotonic() - (this.#failures?.last ?? Number.NEGATIVE_INFINITY)
  }
}
