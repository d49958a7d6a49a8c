/**
 * Rules for stale reads. A stale read may be old, but its value was sent to the store before the read was answered, and within
 * one run of a server or client node reads never go back to an older state, missing keys included.
 */
import { attemptOf, type HistoryRecorder, type StaleRead } from "./recorder.ts"

/** The violations, each as a line. */
export function judgeStale(recorder: Pick<HistoryRecorder, "stale" | "attempts">): string[] {
  const found: string[] = []
  for (const read of recorder.stale) {
    if (read.value === null) continue
    const attempt = recorder.attempts.get(attemptOf(read.key, read.value))
    if (attempt === undefined) found.push(`${readText(read)}: no client wrote that value`)
    else if (attempt.invokedAt > read.returnedAt) found.push(`${readText(read)}: before that write was sent`)
  }
  const groups = Map.groupBy(recorder.stale, ({ source, key }) => `${source} ${key}`)
  for (const reads of groups.values()) found.push(...backwards(reads))
  return found
}

/** Regressions among the reads of one key by one run of a process. Overlapping reads have no order. */
function backwards(reads: readonly StaleRead[]): string[] {
  const found: string[] = []
  const byInvocation = [...reads].sort((a, b) => a.invokedAt - b.invokedAt)
  const byReturn = [...reads].sort((a, b) => a.returnedAt - b.returnedAt)
  let newest: StaleRead | null = null
  let next = 0
  for (const read of byInvocation) {
    for (; next < byReturn.length && byReturn[next]!.returnedAt < read.invokedAt; next++) {
      const earlier = byReturn[next]!
      if (newest === null || stateRevision(earlier) > stateRevision(newest)) newest = earlier
    }
    if (newest !== null && stateRevision(read) < stateRevision(newest))
      found.push(`${readText(read)}: after ${readText(newest)}`)
  }
  return found
}

/** Revision of the key's last change, or that of the answering state where the key is missing. */
function stateRevision(read: StaleRead): number {
  return read.revision ?? read.index
}

function readText({ source, key, value, revision, index, line }: StaleRead): string {
  const shown = value === null ? `no such key (state ${index})` : `${JSON.stringify(value)} of revision ${revision}`
  return `stale read of ${key} by ${source} at line ${line}: ${shown}`
}
