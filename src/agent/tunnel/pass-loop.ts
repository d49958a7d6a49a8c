import { aligned, type Clock, Timer } from "../../base/clock.ts"

/** Runs a task, never twice at once: on request, and again after the milliseconds that it returns, unless null. */
export class PassLoop {
  readonly #timer: Timer
  #last: Promise<void> = Promise.resolve()
  #isQueued = false

  /** `pass` must not reject. */
  constructor(
    private readonly clock: Clock,
    private readonly pass: () => Promise<number | null>,
  ) {
    this.#timer = new Timer(clock, () => this.run())
  }

  /**
   * Requests a reconcile, and resolves after a reconcile that began after the call. Requests that wait together share a
   * reconcile.
   */
  run(): Promise<void> {
    if (this.#isQueued) return this.#last
    this.#isQueued = true
    this.#last = this.#last.then(async () => {
      this.#isQueued = false
      this.#timer.cancel()
      const nextMs = this.#timer.isClosed ? null : await this.pass()
      if (nextMs !== null) this.#timer.set(aligned(this.clock, nextMs))
    })
    return this.#last
  }

  /** Resolves when no reconcile runs any more. */
  close(): Promise<void> {
    this.#timer.close()
    return this.#last
  }
}
