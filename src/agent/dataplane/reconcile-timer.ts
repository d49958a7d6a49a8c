/** Decides when the node is compared next, and whether by a reconcile or by a scrub. */
import { aligned, type Clock } from "../../base/clock.ts"
import { BUSY_RETRY_MS, cpuMsSince, type Scrubber } from "./scrubber.ts"

/** Time between two comparisons, and after a reconcile that failed. */
export const RECONCILE_INTERVAL_MS = 10_000
const RECONCILE_RETRY_MS = 1_000
/** Time between two scrubs, once so many have followed the last change. */
export const SCRUBS_AFTER_CHANGE = 3
export const QUIET_SCRUB_INTERVAL_MS = 6 * RECONCILE_INTERVAL_MS

export interface ReconcileTimerOptions {
  clock: Clock
  scrubber: Pick<Scrubber, "start">
  /** False while changes may go unreported, or something is known to be wrong. */
  isScrubEnough: () => boolean
  /** Asked in place of a scrub that is left out, for unreported changes that must not wait for the next one. */
  isScrubNeeded: () => boolean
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
  /** Time that may still pass without a scrub. */
  #quietMs = 0
  #scrubsSinceChange = 0
  #cancel: () => void = () => {}

  constructor(options: ReconcileTimerOptions) {
    this.#o = options
  }

  /** Runs a reconcile, which returns whether it succeeded, and starts the interval again. */
  measure(reconcile: () => boolean): void {
    this.#cancel()
    this.#reconcileRequested = false
    this.noteChange()
    const before = process.cpuUsage()
    const succeeded = reconcile()
    this.#finished(cpuMsSince(before), succeeded ? RECONCILE_INTERVAL_MS : RECONCILE_RETRY_MS)
  }

  /** Call when the catalog or the kernel has changed: the next comparisons are not left out. */
  noteChange(): void {
    this.#scrubsSinceChange = 0
    this.#quietMs = 0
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
    if (!this.isClosed) this.#cancel = this.#o.clock.after(aligned(this.#o.clock, ms), () => this.#compare())
  }

  #compare(): void {
    const { scrubber, mustWait, isScrubEnough, isScrubNeeded, reconcile } = this.#o
    if (mustWait()) return this.#compareAfter(BUSY_RETRY_MS)
    if (this.#reconcileRequested || !isScrubEnough()) return reconcile()
    this.#quietMs -= RECONCILE_INTERVAL_MS
    if (this.#quietMs > 0 && !isScrubNeeded()) return this.#compareAfter(RECONCILE_INTERVAL_MS)
    this.#quietMs = ++this.#scrubsSinceChange >= SCRUBS_AFTER_CHANGE ? QUIET_SCRUB_INTERVAL_MS : 0
    this.#cancel = scrubber.start(({ matches, cpuMs }) => {
      if (matches) this.#finished(cpuMs, RECONCILE_INTERVAL_MS)
      else reconcile()
    })
  }
}
