import type { Clock } from "../../base/clock.ts"

/** Runs a task one at a time: on request, and again after the milliseconds that it returns (null: only on request). */
export class PassLoop {
  readonly #clock: Clock
  readonly #pass: () => Promise<number | null>
  #last: Promise<void> = Promise.resolve()
  #isQueued = false
  #isClosed = false
  #cancelTimer: () => void = () => {}

  /** `pass` must not reject. */
  constructor(clock: Clock, pass: () => Promise<number | null>) {
    this.#clock = clock
    this.#pass = pass
  }

  /** Resolves after a pass that began after the call. Requests made meanwhile share it. */
  run(): Promise<void> {
    if (this.#isQueued) return this.#last
    this.#isQueued = true
    this.#last = this.#last.then(async () => {
      this.#isQueued = false
      this.#cancelTimer()
      const nextMs = this.#isClosed ? null : await this.#pass()
      if (nextMs !== null && !this.#isClosed) this.#cancelTimer = this.#clock.after(nextMs, () => void this.run())
    })
    return this.#last
  }

  /** Resolves when no pass runs any more. */
  close(): Promise<void> {
    this.#isClosed = true
    this.#cancelTimer()
    return this.#last
  }
}
