/** Schedules the probes of health checks: first at once, then at their intervals. A check runs one probe at a time. */
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"

/** The most probes that run at a time, which is as many as a bridge has ports. Further probes wait. */
export const PROBES_RUNNING_MAX = 1_024
/**
 * The separate limit for checks registered through Consul's API, so that they cannot delay checks of service members.
 */
export const REGISTRY_PROBES_RUNNING_MAX = 256
/**
 * The longest time spent on starting probes in one turn of the event loop. The kernel runs both ends of a local TCP
 * handshake in this thread, and the first handshake floods the target's ARP request to all ports of its bridge.
 */
export const TURN_MAX_MS = 2
/**
 * Until a check has first passed, the pause between its probes is this share of the check's age, at least
 * `STARTING_PAUSE_MIN_MS` and at most the check's interval.
 */
const STARTING_PAUSE_SHARE = 0.1
const STARTING_PAUSE_MIN_MS = 50
/**
 * Up to this many checks are aligned, so that they wake the daemon together. If there are more, each keeps its own
 * schedule, so that probes do not come in bursts.
 */
export const ALIGNED_CHECKS_MAX = 32

export interface ProbeResult {
  isPassing: boolean
  /** True for a result that does not pass, but is only a warning and not a failure. */
  isWarning?: boolean
  /** What a failed probe was waiting for when its time ran out. */
  awaited?: "connection" | "answer"
  output: string
}

export interface Check {
  /** Identifies the check. Checks with the same key share their probes, so the key must cover all other fields. */
  key: string
  /** The time from the start of one probe to the start of the next. */
  intervalMs: number
  timeoutMs: number
  /** The pool whose limit of running probes applies. The default is `members`. */
  pool?: "members" | "registry"
  /**
   * The delay of the first probe, after which the check keeps to its interval. If it is left out, the first probe runs
   * at once, and the pauses are short until the check passes.
   */
  startAfterMs?: number
  /**
   * Runs one probe, which must end when `signal` is aborted. Null means no probe was possible; the last result stands.
   */
  probe(signal: AbortSignal): Promise<ProbeResult | null>
  /** Turns each probe's result into the result that the listeners get, which may depend on earlier probes. */
  judge?(result: ProbeResult): ProbeResult
}

type Listener = (result: ProbeResult) => void

interface Pool {
  /** The checks that wait for a probe, in the order in which they became due. */
  due: Set<Entry>
  running: number
  runningMax: number
}

interface Entry {
  check: Check
  pool: Pool
  listeners: Set<Listener>
  /** Fires when the next probe is due or, during a probe, when the probe times out. */
  timer: Timer
  running: AbortController | null
  last: ProbeResult | null
  /** When the check was added, on the monotonic clock. Null once it has passed, or if it has `startAfterMs`. */
  startingSince: number | null
}

export class Checker {
  readonly #entries = new Map<string, Entry>()
  readonly #pools: Record<NonNullable<Check["pool"]>, Pool> = {
    members: { due: new Set(), running: 0, runningMax: PROBES_RUNNING_MAX },
    registry: { due: new Set(), running: 0, runningMax: REGISTRY_PROBES_RUNNING_MAX },
  }
  readonly #turn: Timer
  readonly #counts = { passing: 0, failing: 0, skipped: 0 }

  constructor(private readonly clock: Clock) {
    this.#turn = new Timer(clock, () => this.#startSome())
  }

  /**
   * Calls `listener` with each result, and at once with the last result of a shared check. The returned function
   * unsubscribes the listener.
   */
  watch(check: Check, listener: Listener): () => void {
    const entry = this.#entries.get(check.key) ?? this.#add(check)
    entry.listeners.add(listener)
    if (entry.last) listener(entry.last)
    return () => {
      if (entry.listeners.delete(listener) && entry.listeners.size === 0) this.#remove(entry)
    }
  }

  measures(): Measure[] {
    const values = Object.entries(this.#counts).map(([result, count]) => [{ result }, count] as const)
    const { members, registry } = this.#pools
    const running = members.running + registry.running
    const waiting = members.due.size + registry.due.size
    return [
      gauge("ovl_health_checks", "Health checks that this node runs; equal ones count once.", this.#entries.size),
      gauge("ovl_health_probes_running", "Probes of health checks that wait for an answer.", running),
      gauge("ovl_health_probes_waiting", "Probes of health checks that are due and not started.", waiting),
      { name: "ovl_health_probes_total", type: "counter", help: "Probes of health checks, by result.", values },
    ]
  }

  close(): void {
    this.#turn.close()
    for (const entry of this.#entries.values()) this.#remove(entry)
  }

  #add(check: Check): Entry {
    const timer = new Timer(this.clock, () => (entry.running ? entry.running.abort() : this.#enqueue(entry)))
    const startingSince = check.startAfterMs === undefined ? this.clock.monotonic() : null
    const pool = this.#pools[check.pool ?? "members"]
    const entry: Entry = { check, pool, listeners: new Set(), timer, running: null, last: null, startingSince }
    this.#entries.set(check.key, entry)
    if (check.startAfterMs) timer.set(check.startAfterMs)
    else this.#enqueue(entry)
    return entry
  }

  #remove(entry: Entry): void {
    this.#entries.delete(entry.check.key)
    entry.pool.due.delete(entry)
    entry.timer.close()
    entry.running?.abort()
  }

  #enqueue(entry: Entry): void {
    entry.pool.due.add(entry)
    this.#turn.setUnlessPending(0)
  }

  #startSome(): void {
    const end = this.clock.monotonic() + TURN_MAX_MS
    for (const pool of Object.values(this.#pools)) {
      for (const entry of pool.due) {
        if (pool.running >= pool.runningMax) break
        if (this.clock.monotonic() >= end) return this.#turn.set(0)
        void this.#run(entry)
      }
    }
  }

  async #run(entry: Entry): Promise<void> {
    const { check, timer, pool } = entry
    const startedAt = this.clock.monotonic()
    pool.due.delete(entry)
    pool.running++
    entry.running = new AbortController()
    timer.set(check.timeoutMs)
    const result = await check
      .probe(entry.running.signal)
      .catch((error) => ({ isPassing: false, output: messageOf(error) }))
    entry.running = null
    pool.running--
    if (pool.due.size > 0) this.#turn.setUnlessPending(0)
    if (timer.isClosed) return
    this.#counts[result ? (result.isPassing ? "passing" : "failing") : "skipped"]++
    const judged = result && (check.judge?.(result) ?? result)
    if (judged?.isPassing) entry.startingSince = null
    timer.set(this.#untilNextProbe(entry, startedAt))
    if (!judged) return
    entry.last = judged
    for (const listener of entry.listeners) listener(judged)
  }

  #untilNextProbe(entry: Entry, startedAt: number): number {
    const ms = pauseMs(entry, startedAt)
    if (this.#entries.size <= ALIGNED_CHECKS_MAX) return aligned(this.clock, ms, startedAt)
    return Math.max(0, startedAt + ms - this.clock.monotonic())
  }
}

function pauseMs({ check, startingSince }: Entry, now: number): number {
  if (startingSince === null) return check.intervalMs
  return Math.min(check.intervalMs, Math.max(STARTING_PAUSE_MIN_MS, (now - startingSince) * STARTING_PAUSE_SHARE))
}
