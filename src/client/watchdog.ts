/**
 * Tells a daemon that hangs from a request that takes long. While a request waits, the daemon is sent a trivial one from
 * time to time, and only silence to that one ends the wait.
 */

export interface WatchdogLimits {
  /** Time is counted in ticks, so that it does not pass while this process is stopped or starved itself. */
  tickMs: number
  /** Wait before each test, and for its answer. */
  quietTicks: number
  answerTicks: number
}

export const WATCHDOG_LIMITS: WatchdogLimits = { tickMs: 1_000, quietTicks: 5, answerTicks: 20 }

export interface WatchdogOptions {
  /** Sends the trivial request. Any outcome is a sign of life: a daemon that is ending refuses new connections. */
  test: (signal: AbortSignal) => Promise<unknown>
  /** Returns the error for a silent daemon. */
  onSilent: () => Error
  limits?: WatchdogLimits
}

/** Settles as `work` does, unless the daemon falls silent first. */
export function whileAnswering<T>(work: Promise<T>, options: WatchdogOptions): Promise<T> {
  const { test, onSilent, limits: { tickMs, quietTicks, answerTicks } = WATCHDOG_LIMITS } = options
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  let running: AbortController | undefined
  let ticks = 0
  const answered = () => {
    ticks = 0
  }
  const timer = setInterval(() => {
    if (++ticks === quietTicks + answerTicks) reject(onSilent())
    if (ticks !== quietTicks) return
    running = new AbortController()
    test(running.signal).then(answered, answered)
  }, tickMs)
  work.then(resolve, reject)
  return promise.finally(() => {
    clearInterval(timer)
    running?.abort()
  })
}
