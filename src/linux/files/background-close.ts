/**
 * Closes descriptors whose close(2) blocks, one after another in the runtime's thread pool. The store's commits need that
 * pool too, and on a small host it has only two threads.
 */
import { close } from "node:fs"

/** The most descriptors that wait for their turn. A further one is closed at once, by any thread of the pool. */
export const WAITING_CLOSES_MAX = 128

/** The descriptors that are not closed yet. The close of the first one is under way. */
const waiting: number[] = []

export function queueClose(fd: number): void {
  if (waiting.length >= WAITING_CLOSES_MAX) close(fd, () => {})
  else if (waiting.push(fd) === 1) closeFirst()
}

function closeFirst(): void {
  close(waiting[0]!, () => {
    waiting.shift()
    if (waiting.length > 0) closeFirst()
  })
}
