/** The clock is a parameter, so that tests and the simulation control time. */
export interface Clock {
  /** Milliseconds since the epoch, for display. */
  now(): number
  /** Milliseconds on a monotonic clock, for intervals. */
  monotonic(): number
  /** Calls `callback` once after `ms`. The returned function cancels it. */
  after(ms: number, callback: () => void): () => void
}

/** Keys that expire `keptMs` after they were last added. Beyond `sizeMax`, the oldest is dropped. */
export class RecentKeys {
  /** With the time of expiry, oldest first. */
  readonly #keys = new Map<string, number>()

  constructor(
    private readonly clock: Clock,
    private readonly keptMs: number,
    private readonly sizeMax: number,
  ) {}

  add(key: string): void {
    this.#keys.delete(key)
    if (this.#keys.size >= this.sizeMax) this.#keys.delete(this.#keys.keys().next().value!)
    this.#keys.set(key, this.clock.monotonic() + this.keptMs)
  }

  has(key: string): boolean {
    return (this.#keys.get(key) ?? 0) > this.clock.monotonic()
  }

  delete(key: string): void {
    this.#keys.delete(key)
  }
}
