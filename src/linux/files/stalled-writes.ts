/** Records the disk writes that run outside the event loop, so that `ovl status` can name those that do not end. */

/** A write counts as stalled after this time. */
export const WRITE_STALL_MS = 5_000

/** When the running write to each path began, or last made progress. */
const startedAt = new Map<string, number>()

export function writeBegan(path: string): void {
  startedAt.set(path, performance.now())
}

export function writeEnded(path: string): void {
  startedAt.delete(path)
}

export function stalledPaths(): string[] {
  return [...startedAt].filter(([, since]) => performance.now() - since >= WRITE_STALL_MS).map(([path]) => path)
}
