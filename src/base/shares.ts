/**
 * A limit that tenants share. Up to `max`, it admits every caller, so one that is alone has the full capacity. Beyond
 * `max` there is a reserve of half as much, of which a share gets more only while it holds less than is left.
 * Administrators get a quarter of `max` in any case. So the total stays below 1.75 times `max`.
 */

/** A share is a tenant's name, or this. */
export const ADMINISTRATORS = ""

export class Shares {
  readonly #max: number
  readonly #held = new Map<string, number>()
  #total = 0
  /** By share, in the order in which the shares are served. */
  readonly #waiting = new Map<string, (() => void)[]>()

  constructor(max: number) {
    this.#max = max
  }

  /** Of all shares. */
  get total(): number {
    return this.#total
  }

  admits(share: string): boolean {
    if (this.#total < this.#max) return true
    const held = this.#held.get(share) ?? 0
    const reserveLeft = this.#max * 1.5 - this.#total
    return held < reserveLeft || (share === ADMINISTRATORS && held < this.#max / 4)
  }

  /** Call `admits` first. Returns the function that gives the amount back; call it once. */
  take(share: string, amount = 1): () => void {
    this.#add(share, amount)
    return () => {
      this.#add(share, -amount)
      this.#admitWaiting()
    }
  }

  /** Like `take`, as soon as the share is admitted. The caller bounds the number of those that wait. */
  acquire(share: string, amount = 1): Promise<() => void> {
    const queue = this.#waiting.get(share) ?? []
    if (queue.length === 0 && this.admits(share)) return Promise.resolve(this.take(share, amount))
    this.#waiting.set(share, queue)
    return new Promise((resolve) => queue.push(() => resolve(this.take(share, amount))))
  }

  /** The calls of `acquire` that have not resolved. */
  waiting(share: string): number {
    return this.#waiting.get(share)?.length ?? 0
  }

  #add(share: string, amount: number): void {
    const held = (this.#held.get(share) ?? 0) + amount
    if (held === 0) this.#held.delete(share)
    else this.#held.set(share, held)
    this.#total += amount
  }

  #admitWaiting(): void {
    for (const share of this.#waiting.keys()) if (this.admits(share)) takeNext(this.#waiting, share)()
  }
}

/** Removes the first item of the share's queue, and moves the share to the end, where a running iteration visits it again. */
export function takeNext<T>(queues: Map<string, T[]>, share: string): T {
  const queue = queues.get(share)!
  const first = queue.shift()!
  queues.delete(share)
  if (queue.length > 0) queues.set(share, queue)
  return first
}
