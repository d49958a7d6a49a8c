/**
 * Leases and sessions of the store: their timers, which run on the leader only, and the lock-delays of sessions that
 * ended.
 */
import type { Clock } from "../../base/clock.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import { type ExpiredLeases, LeaseTimers } from "./lease-timers.ts"
import type { Lease } from "../store.ts"

interface LeaseTerms {
  ttlMs: number
  /**
   * The revision at which the lease was granted. It distinguishes the lease from an earlier grant of the same id, whose
   * expiry may be pending.
   */
  grantRevision: number
}

export class LeaseManager {
  readonly #createTimers: () => LeaseTimers
  readonly #delays: LockDelays
  readonly #sessions = new Map<string, LeaseTerms>()
  readonly #leases = new Map<string, LeaseTerms>()
  /** The expiry timers; null on a server that is not the leader. */
  #timers: LeaseTimers | null = null
  readonly #trackSessionEnd = new Set<Promise<unknown>>()

  constructor(clock: Clock, onExpired: (expired: ExpiredLeases) => void) {
    this.#createTimers = () => new LeaseTimers(clock, onExpired)
    this.#delays = new LockDelays(clock)
  }

  get sessions(): number {
    return this.#sessions.size
  }

  get leases(): number {
    return this.#leases.size
  }

  hasLease(id: string): boolean {
    return this.#leases.has(id)
  }

  /** Adds a lease or session that was granted, or found when the store was opened. */
  add(id: string, held: LeaseTerms, session: boolean): void {
    const ids = session ? this.#sessions : this.#leases
    ids.set(id, held)
    this.#startTimer(id, held, session)
  }

  /**
   * Starts the expiry timers of all leases and sessions with their full TTL on a new leader, or stops them on a server
   * that has lost leadership.
   */
  setLeading(leads: boolean): void {
    this.#timers?.close()
    this.#timers = leads ? this.#createTimers() : null
    for (const [id, held] of this.#leases) this.#startTimer(id, held, false)
    for (const [id, held] of this.#sessions) this.#startTimer(id, held, true)
  }

  /** Forgets all leases and sessions, because a snapshot has replaced the state. */
  clear(): void {
    for (const id of [...this.#sessions.keys(), ...this.#leases.keys()]) this.#stop(id)
  }

  applied({ leaseChanges, released: freed }: AppliedCommand): void {
    for (const { id, isSession: session, current: present } of leaseChanges) {
      if (present) this.add(id, present, session)
      else this.#stop(id)
    }
    for (const { key, lockDelayMs } of freed) this.#delays.start(key, lockDelayMs)
  }

  /** Returns the renewed lease; null if it does not exist or is expiring. */
  renewLease(id: string): Lease | null {
    return this.#timers?.renew(id, false) ?? null
  }

  extend(id: string, ms: number): void {
    this.#timers?.extend(id, ms)
  }

  /** Renews a session and returns whether it exists. A session without a TTL needs no renewal. */
  renewSession(id: string): boolean {
    if (!this.#sessions.has(id) || this.#timers === null) return false
    return !this.#timers.has(id) || this.#timers.renew(id, true) !== null
  }

  listLeases(): Lease[] {
    return Array.from(this.#leases, ([id, { ttlMs }]) => ({ id, ttlMs }))
  }

  /** Schedules another attempt to expire these leases, whose expiry could not be committed. */
  retry(expired: ExpiredLeases): void {
    this.#timers?.retry(expired)
  }

  isLockDelayed(key: string): boolean {
    return this.#delays.has(key)
  }

  /** Tracks a proposal that may end sessions. */
  trackSessionEnd(proposed: Promise<unknown>): void {
    this.#trackSessionEnd.add(proposed)
    const done = (): void => {
      this.#trackSessionEnd.delete(proposed)
    }
    proposed.then(done, done)
  }

  get hasEndingSessions(): boolean {
    return this.#trackSessionEnd.size > 0
  }

  /** Resolves when no proposal that may end sessions is pending, so that `isLockDelayed` covers all ended sessions. */
  async sessionEndsApplied(): Promise<void> {
    while (this.#trackSessionEnd.size > 0) await Promise.allSettled([...this.#trackSessionEnd])
  }

  close(): void {
    this.#timers?.close()
  }

  #startTimer(id: string, { ttlMs, grantRevision }: LeaseTerms, session: boolean): void {
    if (ttlMs > 0) this.#timers?.start(id, ttlMs, grantRevision, session)
    else this.#timers?.end(id)
  }

  #stop(id: string): void {
    this.#sessions.delete(id)
    this.#leases.delete(id)
    this.#timers?.end(id)
  }
}

/** The most keys with a lock-delay; beyond that, the oldest are dropped. */
const LOCK_DELAYS_MAX = 100_000

/**
 * Lock-delays as in Consul: the keys of an ended session cannot be locked for a while, so that a former holder that has
 * not noticed yet does no harm. Only the leader keeps them, by its own clock; they are not replicated.
 */
class LockDelays {
  /** End of the delay of each key, on the monotonic clock. */
  readonly #ends = new Map<string, number>()

  constructor(private readonly clock: Clock) {}

  start(key: string, delayMs: number): void {
    const now = this.clock.monotonic()
    this.#ends.delete(key)
    this.#ends.set(key, now + delayMs)
    for (const [oldest, end] of this.#ends) {
      if (end > now && this.#ends.size <= LOCK_DELAYS_MAX) break
      this.#ends.delete(oldest)
    }
  }

  has(key: string): boolean {
    const end = this.#ends.get(key)
    if (end === undefined) return false
    if (end > this.clock.monotonic()) return true
    this.#ends.delete(key)
    return false
  }
}
