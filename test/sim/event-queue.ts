/**
 * Future events in the order of simulated time; events of one time run in the order in which they were scheduled.
 * Everything in a simulation happens through this queue.
 */

interface Item {
  at: number
  order: number
  run: () => void
}

export class EventQueue {
  /** Simulated milliseconds since the start. */
  now = 0
  private order = 0
  /** A binary heap. */
  private readonly items: Item[] = []

  get length(): number {
    return this.items.length
  }

  schedule(delayMs: number, run: () => void): void {
    const { items } = this
    const item = { at: this.now + delayMs, order: this.order++, run }
    let at = items.length
    items.push(item)
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(item, items[parent]!)) break
      items[at] = items[parent]!
      at = parent
    }
    items[at] = item
  }

  /** Runs the next event; false if there is none. */
  runNext(): boolean {
    const { items } = this
    const first = items[0]
    if (first === undefined) return false
    const last = items.pop()!
    if (items.length > 0) this.sink(last)
    this.now = first.at
    first.run()
    return true
  }

  private sink(item: Item): void {
    const { items } = this
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= items.length) break
      if (child + 1 < items.length && isBefore(items[child + 1]!, items[child]!)) child++
      if (!isBefore(items[child]!, item)) break
      items[at] = items[child]!
      at = child
    }
    items[at] = item
  }
}

function isBefore(a: Item, b: Item): boolean {
  return a.at < b.at || (a.at === b.at && a.order < b.order)
}
