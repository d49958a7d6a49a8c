/**
 * Joins calls that arrive together into one. No call waits for an earlier batch or for a timer: batches form by
 * themselves, from what has arrived while the event loop was busy.
 */
import { type Clock, sleep } from "../../base/clock.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"

/** Maximum endpoints in a batch; each blocks the event loop for some milliseconds. A larger call runs alone. */
export const BATCH_ITEMS_MAX = 16

export interface CallBatcherOptions<Item, Result> {
  /** Runs its argument later; calls until then form a batch. */
  defer: (run: () => void) => void
  /** Carries out one batch. It must succeed for all items or for none. */
  call: (items: Item[]) => Result | Promise<Result>
  /** True for an error that one item may have caused, and that left nothing behind: each call is then repeated alone. */
  isIndividual: (error: unknown) => boolean
}

interface Waiting<Item, Result> {
  items: Item[]
  resolve: (result: Result) => void
  reject: (error: unknown) => void
}

export class CallBatcher<Item, Result> {
  /** The batch that further calls join. */
  #open: Waiting<Item, Result>[] | null = null
  #openItems = 0

  constructor(private readonly deps: CallBatcherOptions<Item, Result>) {}

  /** Resolves with the result of the whole batch. The items of one call stay together and in order. */
  add(items: Item[]): Promise<Result> {
    const batch = this.#open !== null && this.#openItems + items.length <= BATCH_ITEMS_MAX ? this.#open : this.#begin()
    this.#openItems += items.length
    return new Promise((resolve, reject) => batch.push({ items, resolve, reject }))
  }

  #begin(): Waiting<Item, Result>[] {
    const batch: Waiting<Item, Result>[] = []
    this.#open = batch
    this.#openItems = 0
    this.deps.defer(() => {
      if (this.#open === batch) this.#open = null
      void this.#run(batch)
    })
    return batch
  }

  async #run(batch: readonly Waiting<Item, Result>[]): Promise<void> {
    try {
      const result = await this.deps.call(batch.flatMap(({ items }) => items))
      for (const { resolve } of batch) resolve(result)
    } catch (error) {
      if (batch.length > 1 && this.deps.isIndividual(error)) for (const one of batch) void this.#run([one])
      else for (const { reject } of batch) reject(error)
    }
  }
}

/**
 * Batches the removal of endpoints: those that are requested during one call go into the next. The kernel waits once
 * per call and namespace when links are deleted, so removing a thousand together costs little more than ten. If one
 * call cannot take all, endpoints of one network stay together.
 */

/** Pause between two calls, in which further removals are collected. */
const REMOVALS_GATHER_MS = 3

interface WaitingRemoval {
  endpoints: readonly EndpointRecord[]
  resolve: () => void
  reject: (error: unknown) => void
}

export class RemovalQueue {
  #waiting: WaitingRemoval[] = []
  #running = false

  constructor(
    private readonly clock: Clock,
    /** Removes the endpoints of one batch. Its error rejects all removals in that batch. */
    private readonly remove: (endpoints: EndpointRecord[]) => Promise<void>,
  ) {}

  /** Queues the removal of these endpoints, and resolves when the batch that contains them has been removed. */
  add(endpoints: readonly EndpointRecord[]): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ endpoints, resolve, reject })
      if (!this.#running) void this.#run()
    })
  }

  async #run(): Promise<void> {
    this.#running = true
    while (this.#waiting.length > 0) {
      const batch = this.#next()
      const endpoints = batch.flatMap((each) => each.endpoints)
      await this.remove(endpoints).then(
        () => settle(batch, ({ resolve }) => resolve()),
        (error) => settle(batch, ({ reject }) => reject(error)),
      )
      // Callers that just got their answer may have further removals.
      await sleep(this.clock, REMOVALS_GATHER_MS)
    }
    this.#running = false
  }

  /**
   * Takes as many waiting removals as fit into one call: the oldest first, then others of the same network. The
   * endpoints of one caller stay together.
   */
  #next(): WaitingRemoval[] {
    const byNetwork = Map.groupBy(this.#waiting, ({ endpoints }) => endpoints[0]?.networkId)
    const next: WaitingRemoval[] = []
    let size = 0
    for (const one of [...byNetwork.values()].flat()) {
      size += one.endpoints.length
      if (next.length > 0 && size > ENDPOINTS_PER_CALL_MAX) break
      next.push(one)
    }
    const taken = new Set(next)
    this.#waiting = this.#waiting.filter((one) => !taken.has(one))
    return next
  }
}

function settle(waiting: readonly WaitingRemoval[], answer: (one: WaitingRemoval) => void): void {
  for (const one of waiting) answer(one)
}
