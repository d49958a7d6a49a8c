/** Long computations in slices, between which the event loop does other work. */
import { setImmediate as nextTurn } from "node:timers/promises"
import { takeNext } from "../../base/shares.ts"
import { slowCall, type Steps } from "../../base/steps.ts"

/** How long a computation keeps the event loop. */
export const SLICE_MS = 2
/** How many items are processed between two readings of the clock. */
const ITEMS_PER_READING = 16

const SORTED_AT_ONCE_MAX = 1_024

let lastTurn: Promise<void> = Promise.resolve()

/**
 * Resolves in a turn of the event loop that no other caller shares, so that the work of callers that wake together does
 * not add up in one turn.
 */
export function takeTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => nextTurn())
  return lastTurn
}

/** Ends a time slice of a computation written as `Steps`. It does nothing if the steps run in blocking mode. */
export function endOfSlice(): Steps<void> {
  return slowCall({ blocking() {}, background: takeTurn })
}

/** The waiting callers of `takeSliceOf`, by the share (such as a tenant) whose time they use. */
const sliceQueues = new Map<string, (() => void)[]>()
let isServing = false

/**
 * Waits until it is this share's turn to compute, at the end of this turn of the event loop or of a later turn. The
 * shares are served in rotation, and a turn serves no further caller once their work has taken SLICE_MS.
 */
export function takeSliceOf(share: string): Promise<void> {
  const queue = sliceQueues.getOrInsert(share, [])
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

/**
 * Visits the items in time slices; the first slice runs before this function returns. Set `itemsPerReading` to 1 if one
 * item may take a millisecond.
 */
export async function forEachInSlices<T>(
  items: Iterable<T>,
  visit: (item: T) => void,
  itemsPerReading = ITEMS_PER_READING,
): Promise<void> {
  let count = 0
  let end = performance.now() + SLICE_MS
  for (const item of items) {
    visit(item)
    if (++count % itemsPerReading > 0 || performance.now() < end) continue
    await takeTurn()
    end = performance.now() + SLICE_MS
  }
}

/**
 * Sorts in time slices, and may reorder `items` itself. A long list is sorted in halves, which `sort` then only has to
 * merge.
 */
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
