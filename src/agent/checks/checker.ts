/** Runs the probes of health checks: at once, then at their intervals, never two of one check at a time. */
import { aligned, type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"

/** A bridge has as many ports. Further probes wait for their turn. */
export const PROBES_RUNNING_MAX = 1_024
/** Checks of Consul's registry have a bound of their own, so that they cannot hold up those of members. */
export const REGISTRY_PROBES_RUNNING_MAX = 256
/**
 * Of starting probes, in one turn of the event loop. The kernel runs both ends of a local handshake in this thread, and
 * the first one floods the target's ARP request to all ports of its bridge.
 */
export const TURN_MAX_MS = 2
/** Until a check has passed, its pause is this share of its age, from the minimum up to its interval. */
const STARTING_PAUSE_SHARE = 0.1
const STARTING_PAUSE_MIN_MS = 50
/** So many checks wake the daemon together. More keep their own times, so that their probes come in no bursts. */
export const ALIGNED_CHECKS_MAX = 32

export interface ProbeResult {
  isPassing: boolean
  /** Not passing, but no failure. */
  isWarning?: boolean
  output: string
}

export interface Check {
  /** Checks with the same key share their probes, so it must cover all other fields. */
  key: string
  /** From the start of one probe to the start of the next. */
  intervalMs: number
  timeoutMs: number
  /** Default: `members`. */
  pool?: "members" | "registry"
  /** The delay of the first probe, which then keeps to the interval. Left out: none, and short pauses until it passes. */
  startAfterMs?: number
  /** Must end when `signal` is aborted. Null: no probe was possible, and the last result stands. */
  probe(signal: AbortSignal): Promise<ProbeResult | null>
}

type Listener = (result: ProbeResult) => void

interface Pool {
  /** In the order in which they became due. */
  due: Set<Entry>
  running: number
  runningMax: number
}

interface Entry {
  check: Check
  pool: Pool
  listeners: Set<Listener>
  /** The next start, or during a probe its timeout. */
  timer: Timer
  running: AbortController | null
  last: ProbeResult | null
  /** On the monotonic clock; null once the check has passed. */
  startingSince: number | null
}

export class Checker {
  readonly #clock: Clock
  readonly #entries = new Map<string, Entry>()
  readonly #pools: Record<NonNullable<Check["pool"]>, Pool> = {
    members: { due: new Set(), running: 0, runningMax: PROBES_RUNNING_MAX },
    registry: { due: new Set(), running: 0, runningMax: REGISTRY_PROBES_RUNNING_MAX },
  }
  readonly #turn: Timer
  readonly #counts = { passing: 0, failing: 0, skipped: 0 }

  constructor(clock: Clock) {
    this.#clock = clock
    this.#turn = new Timer(clock, () => this.#startSome())
  }

  /** Calls `listener` with each result, and at once with the last one of a shared check. The returned function ends that. */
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
    const [running, waiting] = [members.running + registry.running, members.due.size + registry.due.size]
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
    const timer = new Timer(this.#clock, () => (entry.running ? entry.running.abort() : this.#enqueue(entry)))
    const startingSince = check.startAfterMs === undefined ? this.#clock.monotonic() : null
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
    const end = this.#clock.monotonic() + TURN_MAX_MS
    for (const pool of Object.values(this.#pools)) {
      for (const entry of pool.due) {
        if (pool.running >= pool.runningMax) break
        if (this.#clock.monotonic() >= end) return this.#turn.set(0)
        void this.#run(entry)
      }
    }
  }

  async #run(entry: Entry): Promise<void> {
    const { check, timer, pool } = entry
    const startedAt = this.#clock.monotonic()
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
    if (result?.isPassing) entry.startingSince = null
    timer.set(this.#untilNextProbe(entry, startedAt))
    if (!result) return
    entry.last = result
    for (const listener of entry.listeners) listener(result)
  }

  #untilNextProbe(entry: Entry, startedAt: number): number {
    const ms = pauseMs(entry, startedAt)
    if (this.#entries.size <= ALIGNED_CHECKS_MAX) return aligned(this.#clock, ms, startedAt)
    return Math.max(0, startedAt + ms - this.#clock.monotonic())
  }
}

function pauseMs({ check, startingSince }: Entry, now: number): number {
  if (startingSince === null) return check.intervalMs
  return Math.min(check.intervalMs, Math.max(STARTING_PAUSE_MIN_MS, (now - startingSince) * STARTING_PAUSE_SHARE))
}
