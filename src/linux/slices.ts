/** Long computations in slices, between which the event loop does other work. */
import { setImmediate as nextTurn } from "node:timers/promises"
import { takeNext } from "../base/shares.ts"
import { slowCall, type Steps } from "../base/steps.ts"

/** How long a computation keeps the event loop. */
export const SLICE_MS = 2
/** Items between two readings of the clock. */
const ITEMS_PER_READING = 16

const SORTED_AT_ONCE_MAX = 1_024

let lastTurn: Promise<void> = Promise.resolve()

/** Resolves in a turn of the event loop that no other caller shares, so that many who wake together do not add up. */
export function takeTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => nextTurn())
  return lastTurn
}

/** Ends a slice of `Steps` that compute. Where they run blocking, it does nothing. */
export function endOfSlice(): Steps<void> {
  return slowCall({ blocking() {}, background: takeTurn })
}

/** The callers of `takeSliceOf`, by share. */
const sliceQueues = new Map<string, (() => void)[]>()
let isServing = false

/**
 * Resolves at the end of this turn of the event loop, or of a later one. The shares are served in rotation, and a turn
 * serves no further caller once their work has taken a slice.
 */
export function takeSliceOf(share: string): Promise<void> {
  const queue = sliceQueues.get(share) ?? []
  sliceQueues.set(share, queue)
  if (!isServing) void serveSlices()
  return new Promise((resolve) => queue.push(resolve))
}

async function serveSlices(): Promise<void> {
  isServing = true
  while (sliceQueues.size > 0) {
    await nextTurn()
    const end = performance.now() + SLICE_MS
    for (const share of sliceQueues.keys()) {
      takeNext(sliceQueues, share)()
      // A tick runs after all promise callbacks, so the caller has done all that it can without waiting.
      await new Promise((resolve) => process.nextTick(resolve))
      if (performance.now() >= end) break
    }
  }
  isServing = false
}

/** The first slice runs before this returns. Give `itemsPerReading` 1 if one item may take a millisecond. */
export async function forEachInSlices<T>(
  items: Iterable<T>,
  visit: (item: T) => void,
  itemsPerReading = ITEMS_PER_READING,
): Promise<void> {
  let [count, end] = [0, performance.now() + SLICE_MS]
  for (const item of items) {
    visit(item)
    if (++count % itemsPerReading > 0 || performance.now() < end) continue
    await takeTurn()
    end = performance.now() + SLICE_MS
  }
}

/** May reorder `items`. A long list is sorted in halves, which `sort` then only has to merge. */
export async function sortInSlices<T>(items: T[], compare: (a: T, b: T) => number): Promise<T[]> {
  if (items.length <= SORTED_AT_ONCE_MAX) return items.sort(compare)
  const sortedPart = async (start: number, end?: number) => {
    await takeTurn()
    return sortInSlices(items.slice(start, end), compare)
  }
  const half = items.length >> 1
  const halves = (await sortedPart(0, half)).concat(await sortedPart(half))
  await takeTurn()
  return halves.sort(compare)
}
