/**
 * Expiry of leases and sessions on the leader. The state has their TTL; only the leader knows when they were last
 * renewed. A lease that is not renewed within its TTL and a grace period is passed to `onExpired`, which proposes its
 * end. After a restart or a change of the leader, every lease has its full TTL again.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { LEASE_RETRY_MS } from "../../base/limits.ts"
import type { Lease } from "../store.ts"

/** Leases that expire together share one command, up to this number. */
const LEASES_PER_EXPIRY_MAX = 1_024
/** A lease expires a quarter of its TTL after the TTL, but at most this much later. */
export const LEASE_GRACE_MAX_MS = 2_000
/** An expiry check reads all leases, so two checks are a millisecond apart for every this many leases. */
const LEASES_CHECKED_PER_MS = 500

interface Timed {
  id: string
  isSession: boolean
  ttlMs: number
  grantRevision: number
  /** The time of expiry, on the monotonic clock. */
  deadline: number
  /** True once the lease's expiry is proposed, after which it can no longer be renewed. */
  isExpiring: boolean
}

export type ExpiredLeases = { id: string; grantRevision: number }[]

/** If a timer fires this much too late, the process was suspended or blocked, and could not receive renewals. */
const BLOCKED_MS = 1_000

export class LeaseTimers {
  readonly #leases = new Map<string, Timed>()
  readonly #timer: Timer
  #checkAt = Number.POSITIVE_INFINITY

  constructor(
    private readonly clock: Clock,
    private readonly onExpired: (leases: ExpiredLeases) => void,
  ) {
    this.#timer = new Timer(clock, () => this.#checkExpired())
  }

  has(id: string): boolean {
    return this.#leases.has(id)
  }

  /** Starts the timer of a lease that was granted, or found when this server became the leader. */
  start(id: string, ttlMs: number, grantRevision: number, session: boolean): void {
    const lease: Timed = {
      id,
      isSession: session,
      ttlMs,
      grantRevision,
      deadline: this.#deadline(ttlMs),
      isExpiring: false,
    }
    this.#leases.set(id, lease)
    this.#scheduleCheck(lease.deadline)
  }

  end(id: string): void {
    this.#leases.delete(id)
    if (this.#leases.size === 0) this.close()
  }

  /** Returns the renewed lease; null if it does not exist or is expiring. */
  renew(id: string, session: boolean): Lease | null {
    const lease = this.#leases.get(id)
    if (lease?.isSession !== session || lease.isExpiring) return null
    lease.deadline = this.#deadline(lease.ttlMs)
    // A renewal can make the deadline earlier, if `extend` had postponed it.
    this.#scheduleCheck(lease.deadline)
    return { id, ttlMs: lease.ttlMs }
  }

  /** Postpones a lease's expiry by `ms`. The next renewal resets the deadline. */
  extend(id: string, ms: number): void {
    const lease = this.#leases.get(id)
    if (lease) lease.deadline += ms
  }

  /** Tries again a little later to expire these leases, whose expiry could not be committed. */
  retry(leases: ExpiredLeases): void {
    const deadline = this.clock.monotonic() + LEASE_RETRY_MS
    for (const { id, grantRevision } of leases) {
      const lease = this.#leases.get(id)
      if (lease?.grantRevision !== grantRevision) continue
      lease.isExpiring = false
      lease.deadline = deadline
    }
    this.#scheduleCheck(deadline)
  }

  close(): void {
    this.#timer.cancel()
    this.#checkAt = Number.POSITIVE_INFINITY
  }

  #deadline(ttlMs: number): number {
    return this.clock.monotonic() + ttlMs + Math.min(ttlMs / 4, LEASE_GRACE_MAX_MS)
  }

  /** Makes sure that expiries are checked at `time`. One timer is enough: a check finds the next deadline. */
  #scheduleCheck(time: number): void {
    if (time >= this.#checkAt) return
    this.#checkAt = time
    this.#timer.set(Math.max(0, Math.ceil(time - this.clock.monotonic())))
  }

  #checkExpired(): void {
    const now = this.clock.monotonic()
    const late = now - this.#checkAt
    this.#checkAt = Number.POSITIVE_INFINITY
    const expired: ExpiredLeases = []
    let next = Number.POSITIVE_INFINITY
    for (const lease of this.#leases.values()) {
      if (lease.isExpiring) continue
      // The process received no renewals while it was blocked: the delay is added to the deadline.
      if (late > BLOCKED_MS) lease.deadline += late
      if (lease.deadline > now || expired.length >= LEASES_PER_EXPIRY_MAX) next = Math.min(next, lease.deadline)
      else {
        lease.isExpiring = true
        expired.push({ id: lease.id, grantRevision: lease.grantRevision })
      }
    }
    const pauseMs = next <= now ? 0 : Math.floor(this.#leases.size / LEASES_CHECKED_PER_MS)
    if (next < Number.POSITIVE_INFINITY) this.#scheduleCheck(Math.max(next, now + pauseMs))
    if (expired.length > 0) this.onExpired(expired)
  }
}
