/** The clock is a parameter, so that tests and the simulation control time. */
export interface Clock {
  /** Milliseconds since the epoch, for display. */
  now(): number
  /** Milliseconds on a monotonic clock, for intervals. */
  monotonic(): number
  /** Calls `callback` once after `ms`. The returned function cancels it. */
  after(ms: number, callback: () => void): () => void
}
