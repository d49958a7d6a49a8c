/** Time and timers of the simulated host whose task is running. */
import type { Clock } from "../../../src/base/clock.ts"
import type { Random } from "../../../src/base/random.ts"
import { SeededRandom } from "../../support/seeded-random.ts"
import { Host } from "../host.ts"

const START = Date.now()
const random = new SeededRandom(1)
/** The monotonic clock of a process begins with its start, and periodic timers are aligned to that clock. */
const offsetsMs = new WeakMap<Host, number>()

export const systemClock: Clock = {
  now: () => START + Host.current.now,
  monotonic: () => Host.current.now + offsetsMs.getOrInsertComputed(Host.current, () => random.below(1_000)),
  // As `setTimeout`, which waits for at least a millisecond.
  after: (ms, callback) => Host.current.after(Math.max(1, ms), callback),
}

export const systemRandom: Random = {
  bytes: (length) => new Uint8Array(length).map(() => random.below(256)),
}

export function withTimeout<T>(answer: Promise<T>, ms: number, late: () => Error): Promise<T> {
  const { promise, reject } = Promise.withResolvers<never>()
  const cancel = systemClock.after(ms, () => reject(late()))
  return Promise.race([answer, promise]).finally(cancel)
}
