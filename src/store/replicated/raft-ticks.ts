/**
 * The timer of `RaftDriver.tick`. A follower that receives nothing but heartbeats ticks with them, which halves its
 * wake-ups. Its election timeout keeps its length, and ends at a random time within a tick, so that the followers of a
 * lost leader do not campaign together.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { RAFT_TICK_MS } from "../limits.ts"

/** A heartbeat counts as a tick only after this long without a message: reads cause further heartbeats. */
const QUIET_MS = 0.8 * RAFT_TICK_MS

export class RaftTicks {
  readonly #timer: Timer
  #lastMessageAt = Number.NEGATIVE_INFINITY
  /** Whether a heartbeat has made one tick run early, so that the timer is set to skip that tick. */
  #isAhead = false
  /** The end of the rest for which the timer is set, if the driver rests. */
  #restsUntil: number | null = null

  constructor(
    private readonly clock: Clock,
    private readonly random: (below: number) => number,
    private readonly tick: () => void,
  ) {
    this.#timer = new Timer(clock, () => {
      this.#isAhead = false
      this.#restsUntil = null
      tick()
    })
  }

  /**
   * Schedules the next tick, unless one is scheduled already. `restsUntil` is `RaftDriver.restsUntil`; a rest that ends
   * early is followed by a tick within RAFT_TICK_MS.
   */
  schedule(restsUntil: number | null = null): void {
    if (restsUntil !== this.#restsUntil) {
      const restMs = restsUntil === null ? this.#withinTick() : Math.ceil(restsUntil - this.clock.monotonic())
      this.#timer.set(Math.max(0, restMs))
      this.#restsUntil = restsUntil
      this.#isAhead = false
    }
    this.#timer.setUnlessPending(RAFT_TICK_MS)
  }

  /**
   * Runs a follower's Raft tick early if a heartbeat arrives after a quiet period, which saves a wake-up. Call it after
   * processing received messages. `isHeartbeat` says that they were a single heartbeat from this follower's leader.
   */
  received(isHeartbeat: boolean): void {
    const now = this.clock.monotonic()
    const wasQuiet = now - this.#lastMessageAt >= QUIET_MS
    this.#lastMessageAt = now
    if (!isHeartbeat || !wasQuiet) return this.timeoutRestarted()
    this.#isAhead = true
    this.#restsUntil = null
    this.#timer.set(RAFT_TICK_MS + this.#withinTick())
    this.tick()
  }

  /**
   * Stops the timer from skipping the tick that a heartbeat has run early. Call it when the election timeout may have
   * restarted, because the new timeout does not include that tick.
   */
  timeoutRestarted(): void {
    if (this.#isAhead) this.#timer.set(this.#withinTick())
    this.#isAhead = false
  }

  cancel(): void {
    this.#isAhead = false
    this.#timer.cancel()
  }

  #withinTick(): number {
    return 1 + this.random(RAFT_TICK_MS)
  }
}
