/**
 * Tells a broken tunnel from a peer whose daemon is stopped or busy. Hellos go unanswered in both cases, but in the second
 * the peer's kernel still forwards. An outage is confirmed when it lasts while the daemon answers through the leader.
 */
import type { Clock } from "../../base/clock.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"

/** The time between two questions to a peer's daemon, answered or not. Several hellos are sent in this time. */
export const OUTAGE_CONFIRM_MS = 3_000

/** Resolves to the ids of the nodes whose daemon answers through the leader. Never rejects. */
export type AskDaemons = (nodeIds: readonly string[]) => Promise<string[]>

interface Outage {
  /** Consecutive answers of the peer's daemon. */
  answers: number
  /** When the peer's daemon is asked next, on the monotonic clock. */
  dueAt: number
}

export class Outages {
  #outages = new Map<string, Outage>()
  #isAsking = false

  constructor(
    private readonly ask: AskDaemons,
    private readonly clock: Clock,
  ) {}

  isConfirmed(nodeId: string): boolean {
    return (this.#outages.get(nodeId)?.answers ?? 0) >= 2
  }

  /** Asks the daemons of the peers in `down`, whose tunnel is down. Call after each reconcile pass. Never rejects. */
  async update(down: readonly string[]): Promise<void> {
    const now = this.clock.monotonic()
    this.#outages = new Map(down.map((id) => [id, this.#outages.get(id) ?? { answers: 0, dueAt: now }]))
    const due = [...this.#outages].filter(([id, { dueAt }]) => dueAt <= now && !this.isConfirmed(id))
    if (this.#isAsking || due.length === 0) return
    const asked = due.sort(([, a], [, b]) => a.dueAt - b.dueAt).slice(0, REQUEST_NODES_MAX)
    this.#isAsking = true
    const answering = await this.ask(asked.map(([id]) => id))
    this.#isAsking = false
    for (const [id, outage] of asked) {
      outage.answers = answering.includes(id) ? outage.answers + 1 : 0
      outage.dueAt = this.clock.monotonic() + OUTAGE_CONFIRM_MS
    }
  }
}
