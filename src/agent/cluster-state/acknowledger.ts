/**
 * Reports to the leader which revision this node has programmed into its kernel. Until then, the leader lists this node
 * as pending to callers that wait for the revision.
 */
import { type Clock, Timer } from "../../base/clock.ts"

/** Interval at which a report is retried while the kernel is not in sync, so that it is also sent after a repair. */
const RETRY_MS = 250

export interface AcknowledgerOptions {
  clock: Clock
  /**
   * Returns a promise for the kernel writes still running in the background, or null if none run. It must not reject.
   */
  pendingWork(): Promise<unknown> | null
  isInSync(): boolean
  report(revision: number): void
}

export class Acknowledger {
  readonly #retry: Timer
  /**
   * The pending report of the latest revision. A later report must wait for it, since a report covers all earlier
   * revisions.
   */
  #waiting: Promise<void> | null = null
  #revision = 0

  constructor(private readonly deps: AcknowledgerOptions) {
    this.#retry = new Timer(deps.clock, () => this.#report())
  }

  /**
   * Reports the revision once the kernel has it. Call when all components have received the batch. `needs` are further
   * promises that must resolve first; they must not reject.
   */
  applied(revision: number, needs: readonly (Promise<unknown> | null)[] = []): void {
    this.#retry.cancel()
    const earlier = [this.#waiting, ...needs].filter((each) => each !== null)
    const pending = earlier.length > 0 ? Promise.all(earlier).then(this.deps.pendingWork) : this.deps.pendingWork()
    if (pending === null) return this.#report(revision)
    const waiting = pending.then(() => {
      if (this.#waiting === waiting) this.#waiting = null
      this.#report(revision)
    })
    this.#waiting = waiting
  }

  close(): void {
    this.#retry.close()
  }

  #report(revision = this.#revision): void {
    this.#revision = revision
    if (this.deps.isInSync()) this.deps.report(revision)
    else if (this.#waiting === null) this.#retry.set(RETRY_MS)
  }
}
