/** Decides when the node is compared next, and whether by a reconcile or by a scrub. */
import type { Clock } from "../../base/clock.ts"
import { BUSY_RETRY_MS, cpuMsSince, type Scrubber } from "./scrubber.ts"

/** Time between two comparisons, and after a reconcile that failed. */
export const RECONCILE_INTERVAL_MS = 10_000
const RECONCILE_RETRY_MS = 1_000

export interface ReconcileTimerOptions {
  clock: Clock
  scrubber: Pick<Scrubber, "start">
  /** False while changes may go unreported, or something is known to be wrong. */
  isScrubEnough: () => boolean
  /** True while a comparison would count what is being removed. */
  mustWait: () => boolean
  /** Must call `measure`. */
  reconcile: () => void
}

export class ReconcileTimer {
  readonly #o: ReconcileTimerOptions
  /** End and processor time of the last reconcile or scrub; null before the first. */
  last: { at: string; cpuMs: number } | null = null
  isClosed = false
  #reconcileRequested = false
  #cancel: () => void = () => {}

  constructor(options: ReconcileTimerOptions) {
    this.#o = options
  }

  /** Runs a reconcile, which returns whether it succeeded, and starts the interval again. */
  measure(reconcile: () => boolean): void {
    this.#cancel()
    this.#reconcileRequested = false
    const before = process.cpuUsage()
    const succeeded = reconcile()
    this.#finished(cpuMsSince(before), succeeded ? RECONCILE_INTERVAL_MS : RECONCILE_RETRY_MS)
  }

  /** Makes the next comparison a reconcile. */
  requestReconcile(): void {
    this.#reconcileRequested = true
  }

  /** Call when work in the background has failed. */
  retrySoon(): void {
    this.#reconcileRequested = true
    this.#compareAfter(RECONCILE_RETRY_MS)
  }

  close(): void {
    this.isClosed = true
    this.#cancel()
  }

  #finished(cpuMs: number, nextMs: number): void {
    const { clock } = this.#o
    this.last = { at: new Date(clock.now()).toISOString(), cpuMs }
    this.#compareAfter(nextMs)
  }

  #compareAfter(ms: number): void {
    // A reconcile may have run inside another.
    this.#cancel()
    if (!this.isClosed) this.#cancel = this.#o.clock.after(ms, () => this.#compare())
  }

  #compare(): void {
    const { scrubber, mustWait, isScrubEnough, reconcile } = this.#o
    if (mustWait()) return this.#compareAfter(BUSY_RETRY_MS)
    if (this.#reconcileRequested || !isScrubEnough()) return reconcile()
    this.#cancel = scrubber.start(({ matches, cpuMs }) => {
      if (matches) this.#finished(cpuMs, RECONCILE_INTERVAL_MS)
      else reconcile()
    })
  }
}
