/** The state of one registered check on its node: status, output, TTL, thresholds, and the time of being critical. */
import { type Clock, Timer } from "../../base/clock.ts"
import type { Random } from "../../base/random.ts"
import { type CheckSpec, type CheckStatus, cutOutput, type ProbeSettings } from "../../model/registry/records.ts"
import type { Checker, ProbeResult } from "../checks/checker.ts"

/** The longest delay of a timer. `setTimeout` fires at once for delays beyond 2^31 ms. */
const TIMER_MAX_MS = 86_400_000

export interface RunningCheckOptions {
  checker: Pick<Checker, "watch">
  probe(target: ProbeSettings["target"], signal: AbortSignal): Promise<ProbeResult | null>
  clock: Clock
  random: Random
  /** Called when the status has changed, or `isOverdue` has become true. */
  onChange(id: string): void
}

export class RunningCheck {
  status: CheckStatus
  output: string
  readonly #id: string
  readonly #timer: Timer
  #run: CheckSpec["run"] = {}
  #unwatch: (() => void) | undefined
  /** When the TTL was last restarted. This time and `#statusSince` are monotonic. */
  #renewedAt: number
  #statusSince: number
  /** Whether the check has had a result of its own. Until then, its status is the stored status. */
  #hasResult = false
  /** The current run of consecutive failures, or of consecutive results that are no failures. */
  #streak = { isFailing: false, length: 0 }

  constructor(
    { check }: CheckSpec,
    private readonly deps: RunningCheckOptions,
  ) {
    this.status = check.Status
    this.output = check.Output
    this.#id = check.CheckID
    this.#timer = new Timer(deps.clock, () => this.#review())
    this.#renewedAt = this.#statusSince = deps.clock.monotonic()
  }

  /** Whether the check has been critical for so long that its instance is to be deregistered. */
  get isOverdue(): boolean {
    return this.#overdueAt() <= this.deps.clock.monotonic()
  }

  /** Starts the check, or continues it with other settings. An unchanged probe keeps its schedule. */
  configure({ check, run }: CheckSpec): void {
    // Adopt the stored status: the initial status may have come from a server with stale state.
    if (!this.#hasResult && check.Status !== this.status) {
      this.status = check.Status
      this.output = check.Output
      this.#statusSince = this.deps.clock.monotonic()
    }
    const before = this.#run
    this.#run = run
    if (run.ttlMs !== before.ttlMs) this.#renewedAt = this.deps.clock.monotonic()
    if (!Bun.deepEquals(run.probe, before.probe)) {
      this.#unwatch?.()
      this.#streak.length = 0
      this.#unwatch = run.probe && this.#watch(run.probe)
    }
    this.#review()
  }

  /** Restarts the TTL. */
  renew(status = this.status, output = this.output): void {
    this.#renewedAt = this.deps.clock.monotonic()
    this.#set(status, output)
    if (!this.#timer.isPending) this.#review()
  }

  close(): void {
    this.#timer.close()
    this.#unwatch?.()
  }

  #watch({ target, intervalMs, timeoutMs, thresholds }: ProbeSettings): () => void {
    const { checker, probe, random } = this.deps
    const startAfterMs = (Buffer.from(random.bytes(2)).readUInt16BE() / 0x10000) * intervalMs
    const schedule = { key: `registry/${this.#id}`, pool: "registry", intervalMs, timeoutMs, startAfterMs } as const
    return checker.watch({ ...schedule, probe: (signal) => probe(target, signal) }, (result) =>
      this.#count(result, thresholds),
    )
  }

  #count({ isPassing, isWarning, output }: ProbeResult, thresholds: ProbeSettings["thresholds"]): void {
    const isFailing = !isPassing && !isWarning
    const length = (this.#streak.isFailing === isFailing ? this.#streak.length : 0) + 1
    this.#streak = { isFailing, length }
    const status = isFailing ? "critical" : isPassing ? "passing" : "warning"
    if (status === this.status || length >= thresholds[isFailing ? "critical" : "passing"]) this.#set(status, output)
    else if (isFailing && length >= thresholds.warning) this.#set("warning", output)
  }

  #set(status: CheckStatus, output: string): void {
    this.#hasResult = true
    this.output = cutOutput(output)
    if (status === this.status) return
    this.status = status
    this.#statusSince = this.deps.clock.monotonic()
    this.deps.onChange(this.#id)
    this.#review()
  }

  #overdueAt(): number {
    return this.status === "critical" ? this.#statusSince + (this.#run.deregisterAfterMs ?? Infinity) : Infinity
  }

  /**
   * Acts on the deadlines that have passed, and sets the timer for the next deadline. A renewal of the TTL only moves a
   * deadline, and leaves the timer as it is.
   */
  #review(): void {
    const now = this.deps.clock.monotonic()
    const expiresAt = this.#renewedAt + (this.#run.ttlMs ?? Infinity)
    if (expiresAt <= now) this.#set("critical", "TTL expired")
    if (this.isOverdue) this.deps.onChange(this.#id)
    const next = Math.min(...[expiresAt, this.#overdueAt()].filter((at) => at > now))
    if (next < Infinity) this.#timer.set(Math.min(Math.ceil(next - now), TIMER_MAX_MS))
  }
}
