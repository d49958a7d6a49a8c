import type { Clock } from "../../base/clock.ts"
import type { OvlError } from "../../base/errors.ts"

export interface Condition {
  isDone: () => boolean
  /** Number of stream failures that the caller tolerates. */
  failuresAllowed: number
}

interface Waiter extends Condition {
  resolve: () => void
  reject: (error: OvlError) => void
  cancel: () => void
}

/** The callers that wait until the cluster state fulfils a condition. */
export class ClusterStateWaiters {
  readonly #waiters = new Set<Waiter>()

  constructor(private readonly clock: Clock) {}

  /** Resolves when `isDone` is true. Rejects with `late()` after `timeoutMs`, or with a failure of the stream. */
  wait(condition: Condition, timeoutMs: number, late: () => OvlError): Promise<void> {
    if (condition.isDone()) return Promise.resolve()
    return new Promise((resolve, reject) => {
      const waiter: Waiter = { ...condition, resolve, reject, cancel: () => {} }
      waiter.cancel = this.clock.after(timeoutMs, () => this.#settle(waiter, late()))
      this.#waiters.add(waiter)
    })
  }

  /** Resolves the callers whose condition now holds. Call when the cluster state has changed. */
  check(): void {
    for (const waiter of [...this.#waiters]) if (waiter.isDone()) this.#settle(waiter)
  }

  /** Counts a failure of the change stream, and rejects the waiting callers that tolerate no further failure. */
  streamFailed(error: OvlError): void {
    for (const waiter of [...this.#waiters]) if (waiter.failuresAllowed-- <= 0) this.#settle(waiter, error)
  }

  rejectAll(error: OvlError): void {
    for (const waiter of [...this.#waiters]) this.#settle(waiter, error)
  }

  #settle(waiter: Waiter, error?: OvlError): void {
    if (!this.#waiters.delete(waiter)) return
    waiter.cancel()
    if (error) waiter.reject(error)
    else waiter.resolve()
  }
}
