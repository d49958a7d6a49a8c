/** The system's clock and random source, for code that takes them as arguments. */
import type { Clock } from "../../base/clock.ts"
import type { Random } from "../../base/random.ts"
import { loopDelay } from "./loop-delay.ts"

export const systemClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
  after: (ms, callback) => {
    const due = performance.now() + ms
    const timer = setTimeout(() => {
      loopDelay.observeTimer(due)
      callback()
    }, ms)
    return () => clearTimeout(timer)
  },
}

export const systemRandom: Random = {
  bytes: (length) => crypto.getRandomValues(new Uint8Array(length)),
}

/** Settles as `answer` does, or rejects with `late()` after `ms`. */
export function withTimeout<T>(answer: Promise<T>, ms: number, late: () => Error): Promise<T> {
  const { promise, reject } = Promise.withResolvers<never>()
  const timer = setTimeout(() => reject(late()), ms)
  return Promise.race([answer, promise]).finally(() => clearTimeout(timer))
}
