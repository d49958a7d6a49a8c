/**
 * Joins calls that arrive together into one. No call waits for an earlier batch or for a timer: batches form by
 * themselves, from what has arrived while the event loop was busy.
 */

/** Maximum endpoints in a batch; each blocks the event loop for some milliseconds. A larger call runs alone. */
export const BATCH_ITEMS_MAX = 16

export interface CallBatcherOptions<Item, Result> {
  /** Runs its argument later; calls until then form a batch. */
  defer: (run: () => void) => void
  /** Succeeds for all items or for none. */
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
  readonly #o: CallBatcherOptions<Item, Result>
  /** The batch that further calls join. */
  #open: Waiting<Item, Result>[] | null = null
  #openItems = 0

  constructor(options: CallBatcherOptions<Item, Result>) {
    this.#o = options
  }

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
    this.#o.defer(() => {
      if (this.#open === batch) this.#open = null
      void this.#run(batch)
    })
    return batch
  }

  async #run(batch: readonly Waiting<Item, Result>[]): Promise<void> {
    try {
      const result = await this.#o.call(batch.flatMap(({ items }) => items))
      for (const { resolve } of batch) resolve(result)
    } catch (error) {
      if (batch.length > 1 && this.#o.isIndividual(error)) for (const one of batch) void this.#run([one])
      else for (const { reject } of batch) reject(error)
    }
  }
}
