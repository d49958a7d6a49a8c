/** Tells the leader which revision this node has in its kernel. Until then the leader names the node to callers that wait. */
import { type Clock, Timer } from "../../base/clock.ts"

/** While the kernel is not in sync, so that a revision is reported after a repair too. */
const RETRY_MS = 250

export interface AcknowledgerOptions {
  clock: Clock
  /** Work in the background that the kernel still lacks; null if there is none. Must not reject. */
  pendingWork(): Promise<unknown> | null
  isInSync(): boolean
  report(revision: number): void
}

export class Acknowledger {
  readonly #o: AcknowledgerOptions
  readonly #retry: Timer
  /** The last revision that waits. A later one must not overtake it, since a report covers all earlier revisions. */
  #waiting: Promise<void> | null = null
  #revision = 0

  constructor(options: AcknowledgerOptions) {
    this.#o = options
    this.#retry = new Timer(options.clock, () => this.#report())
  }

  /** Call when all components have the batch. `needs`: what else has to end first; it must not reject. */
  applied(revision: number, needs: readonly (Promise<unknown> | null)[] = []): void {
    this.#retry.cancel()
    const earlier = [this.#waiting, ...needs].filter((each) => each !== null)
    const pending = earlier.length > 0 ? Promise.all(earlier).then(this.#o.pendingWork) : this.#o.pendingWork()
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
    if (this.#o.isInSync()) this.#o.report(revision)
    else if (this.#waiting === null) this.#retry.set(RETRY_MS)
  }
}
