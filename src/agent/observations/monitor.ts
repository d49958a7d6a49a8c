/**
 * Observes one function of the node by its effect. Users' traffic can show that the function works, or raise a
 * suspicion, but only ovl's own probe decides that it fails. A failure starts a search for its cause.
 */
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import type { Observation, ObservedState } from "../../model/nodes/observation.ts"

/** A function fails when this many probes in a row have failed. */
export const FAILED_PROBES_MIN = 3
/** A function keeps its state over this many inconclusive probes in a row, and is then not observed. */
export const INCONCLUSIVE_PROBES_MAX = 2
/** The pause before the next probe, while a failure is not yet certain. */
export const CONFIRM_MS = 1_000
/** The pause between the probes of a failing function, and the shortest one between probes that suspicions cause. */
export const RECHECK_MS = 5_000
/** The time between two probes of a working function whose subject is known to be unused and unchanged. */
export const RESTING_MS = 300_000
/** The cause of a lasting failure is searched again after this time. */
export const CAUSE_MAX_AGE_MS = 60_000

export interface ProbeResult {
  state: ObservedState
  /** The evidence, the symptom, or the reason why the probe could not be made. */
  detail: string
  /** True if a passing disturbance has kept the probe from observing the function. */
  isInconclusive?: boolean
}

/** Returns the result of a probe, or the part of an observation, that says why a function is not observed. */
export function notObserved(detail: string) {
  return { state: "not_observed", detail, observedAt: null } as const
}

/** Returns the result of a probe that a passing disturbance has spoilt, such as a busy host. The probe is repeated. */
export function inconclusive(detail: string) {
  return { ...notObserved(detail), isInconclusive: true } as const
}

export interface Failure {
  symptom: string
  /** The cause; null if the search has found none. */
  cause: FoundCause | null
}

export interface MonitorOptions {
  clock: Clock
  subject: Pick<Observation, "function" | "subject" | "tenant">
  /** The time between two probes while nothing is suspected and no traffic shows that the function works. */
  idleMs: number
  /** Tries the function once, within a time limit of its own. A probe that throws is inconclusive. */
  probe(): Promise<ProbeResult>
  /** Searches the cause of the symptom, within a time limit of its own. */
  findCause?(): Promise<FoundCause | null>
  /** Called when the function has begun or ceased to fail. */
  onChange?(failure: Failure | null): void
}

export class Monitor {
  readonly #timer: Timer
  #last: ProbeResult & { at: number | null } = { state: "not_observed", detail: "not probed yet", at: null }
  #cause: { found: FoundCause | null; searchedAt: number } | null = null
  #failedProbes = 0
  #inconclusiveProbes = 0
  #probedAt = Number.NEGATIVE_INFINITY
  /** A suspicion stays until a probe has begun after it, because an earlier probe may have missed the fault. */
  #isSuspected = false
  #isProbing = false
  /** Whether the subject has been used or changed since the last probe began. */
  #wasActive = false
  #isResting = false

  constructor(private readonly options: MonitorOptions) {
    this.#timer = new Timer(options.clock, () => this.#probe())
  }

  /** The failure, or null unless the function fails. */
  get failure(): Failure | null {
    return this.#last.state === "failing" ? { symptom: this.#last.detail, cause: this.#cause?.found ?? null } : null
  }

  observation(): Observation {
    const { state, detail, at } = this.#last
    return { ...this.options.subject, state, detail, observedAt: at === null ? null : new Date(at).toISOString() }
  }

  /** Asks for a probe soon. Call it to start the monitor, and whenever something suggests that the state has changed. */
  suspect(): void {
    this.#isSuspected = true
    if (!this.#isProbing) this.#schedule()
  }

  /** Records that users' traffic has worked, which postpones the next idle probe. It never ends a failure by itself. */
  sawWorking(detail: string): void {
    if (this.#isProbing || this.#isSuspected || this.#failedProbes > 0) return
    this.#last = { state: "working", detail, at: this.options.clock.now() }
    this.#schedule()
  }

  /**
   * Records whether the subject has been used or changed since the previous call. Without either, the probes of a
   * working function pause for RESTING_MS, so a caller must go on calling.
   */
  noteActivity(isActive: boolean): void {
    this.#wasActive ||= isActive
    const isResting = !this.#wasActive && this.#last.state === "working"
    if (isResting === this.#isResting) return
    this.#isResting = isResting
    if (!this.#isProbing) this.#schedule(this.#probedAt)
  }

  close(): void {
    this.#timer.close()
  }

  #schedule(since?: number): void {
    const { clock } = this.options
    const idleMs = Math.max(this.options.idleMs, this.#isResting ? RESTING_MS : 0)
    const pauseMs = this.#failedProbes > 0 && this.#failedProbes < FAILED_PROBES_MIN ? CONFIRM_MS : RECHECK_MS
    const isUrgent = this.#isSuspected || this.#failedProbes > 0
    this.#timer.set(
      isUrgent ? Math.max(0, this.#probedAt + pauseMs - clock.monotonic()) : aligned(clock, idleMs, since),
    )
  }

  async #probe(): Promise<void> {
    const { clock, probe, onChange } = this.options
    this.#isProbing = true
    this.#isSuspected = false
    this.#wasActive = false
    const wasFailing = this.failure !== null
    const result = await probe().catch((error) => inconclusive(`the probe could not be made: ${messageOf(error)}`))
    this.#inconclusiveProbes = result.isInconclusive ? this.#inconclusiveProbes + 1 : 0
    if (result.isInconclusive && this.#inconclusiveProbes <= INCONCLUSIVE_PROBES_MAX) this.#isSuspected = true
    else await this.#accept(result)
    this.#probedAt = clock.monotonic()
    this.#isProbing = false
    if (this.#timer.isClosed) return
    this.#schedule()
    if (wasFailing !== (this.failure !== null)) onChange?.(this.failure)
  }

  async #accept({ state, detail }: ProbeResult): Promise<void> {
    this.#failedProbes = state === "failing" ? this.#failedProbes + 1 : 0
    // A cause explains only the symptom for which it was searched.
    if (this.#failedProbes === 0 || detail !== this.#last.detail) this.#cause = null
    if (this.#failedProbes >= FAILED_PROBES_MIN && !this.#timer.isClosed) await this.#searchCause()
    if (this.#failedProbes === 0 || this.#failedProbes >= FAILED_PROBES_MIN)
      this.#last = { state, detail, at: state === "not_observed" ? null : this.options.clock.now() }
  }

  async #searchCause(): Promise<void> {
    const { clock, findCause } = this.options
    if (this.#cause !== null && clock.monotonic() - this.#cause.searchedAt < CAUSE_MAX_AGE_MS) return
    // A search that fails leaves the cause unknown, and the symptom is still reported.
    const found = (await findCause?.().catch(() => null)) ?? null
    this.#cause = { found, searchedAt: clock.monotonic() }
  }
}
