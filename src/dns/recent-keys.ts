import type { Clock } from "../base/clock.ts"
import { dropOldest } from "../base/drop-oldest.ts"

/** Keys that expire `keptMs` after they were last added. Beyond `sizeMax`, the oldest is dropped. */
export class RecentKeys {
  /** Each key with its time of expiry, oldest first. */
  readonly #keys = new Map<string, number>()

  constructor(
    private readonly clock: Clock,
    private readonly keptMs: number,
    private readonly sizeMax: number,
  ) {}

  add(key: string): void {
    this.#keys.delete(key)
    this.#keys.set(key, this.clock.monotonic() + this.keptMs)
    dropOldest(this.#keys, this.sizeMax)
  }

  has(key: string): boolean {
    return (this.#keys.get(key) ?? 0) > this.clock.monotonic()
  }

  delete(key: string): void {
    this.#keys.delete(key)
  }
}
