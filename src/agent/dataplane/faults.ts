/** Keeps the failed steps of the data plane's parts until they succeed, and asks for a retry of each. */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { KernelFailure } from "./kernel-health.ts"

/** Names a step that writes kernel state: its part of the data plane (such as `rules`), and its network, if any. */
export interface Subject {
  part: string
  networkId?: string
  /** Tells apart the steps of one part of the data plane in one network, such as `endpoint web`. */
  step?: string
}

export interface FaultsOptions {
  clock: Clock
  log: Log
  /** Asks for a full reconcile, which runs every step again. */
  retrySoon: () => void
}

export class Faults {
  /** An expired fault does not count. It is kept so that a repeated failure keeps its time and is not logged again. */
  readonly #faults = new Map<string, { failure: KernelFailure; isExpired: boolean }>()

  constructor(private readonly deps: FaultsOptions) {}

  get current(): KernelFailure[] {
    return [...this.#faults.values()].flatMap(({ failure, isExpired }) => (isExpired ? [] : failure))
  }

  /** Runs a step and returns its result, or undefined if it throws. The fault stays until the same step succeeds. */
  attempt<T>(subject: Subject, step: () => T): T | undefined {
    try {
      const result = step()
      this.succeeded(subject)
      return result
    } catch (error) {
      this.failed(subject, error)
      return undefined
    }
  }

  succeeded(subject: Subject): void {
    if (this.#faults.size > 0) this.#faults.delete(keyOf(subject))
  }

  failed(subject: Subject, error: unknown): void {
    const { clock, log, retrySoon } = this.deps
    const { part, networkId } = subject
    const what = networkId ? `${part} of network ${networkId.slice(0, 10)}` : part
    const reason = messageOf(error)
    const { hint } = asOvlError(error)
    const known = this.#faults.get(keyOf(subject))?.failure
    if (known?.reason !== reason) log.error("cannot reconcile", { what, step: subject.step, why: reason })
    const since = known?.since ?? new Date(clock.now()).toISOString()
    this.#faults.set(keyOf(subject), { failure: { part, networkId, since, reason, hint }, isExpired: false })
    retrySoon()
  }

  /** Ends all faults. Call this before a full reconcile, which finds again what is still wrong. */
  expire(): void {
    for (const [key, fault] of this.#faults) {
      if (fault.isExpired) this.#faults.delete(key)
      fault.isExpired = true
    }
  }

  /** Makes an expired fault count again, because the retry of its step has not ended yet. */
  renew(subject: Subject): void {
    const fault = this.#faults.get(keyOf(subject))
    if (fault) fault.isExpired = false
  }
}

function keyOf({ part, networkId, step }: Subject): string {
  return `${part} ${networkId} ${step}`
}
