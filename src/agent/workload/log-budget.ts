/**
 * The budget that the logs of a node's workloads share. Supervisors and the daemon each enforce it on all logs, so it
 * holds without a daemon, and for workloads that have ended. Nothing here throws.
 */
import { fstatSync, ftruncateSync, lstatSync, openSync, readdirSync, readSync, writeSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { freeSpaceOf } from "../../linux/files/free-space.ts"
import { closeAfter, tryLock } from "../../linux/libc.ts"

/** The logs may take this part of the space that other files leave on their file system. */
const BUDGET_FRACTION = 1 / 4
/** A log of this size is never trimmed, so that its last lines outlast a disk that another program fills. */
const SHARE_MIN_BYTES = 8_192
/** Below this much free space, `makeRoom` checks the logs. */
const SHORT_BYTES = 16_777_216
/** The longest wait for a process that trims a log. That process may have been stopped. */
const LOCK_WAIT_MS = 1_000

/** Returns the size to which the largest logs must shrink so that all fit into the budget, or Infinity if they fit. */
export function fairShare(sizes: readonly number[], budget: number): number {
  let left = budget
  for (const [index, size] of sizes.toSorted((a, b) => a - b).entries()) {
    const share = Math.floor(left / (sizes.length - index))
    if (size > share) return Math.max(share, SHARE_MIN_BYTES)
    left -= size
  }
  return Infinity
}

/**
 * If the logs in `dir` exceed their budget, cuts each log that is above the fair share to half of that share. Returns
 * the space that other files leave. Given that result as `lastRoom`, a later call lists the logs only if the free
 * space shows that the budget is used up or has grown, so its cost does not depend on the number of workloads.
 */
export function trimLogs(dir: string, lastRoom = 0): number {
  const space = tryOr(null, () => freeSpaceOf(dir))
  if (!space?.diskBytes) return 0
  if (space.freeBytes > lastRoom * (1 - BUDGET_FRACTION) && space.freeBytes <= lastRoom) return lastRoom
  const logs = tryOr([], () => listLogs(dir))
  const sizes = logs.map(({ size }) => size)
  const room = sizes.reduce((sum, size) => sum + size, space.freeBytes)
  const share = fairShare(sizes, room * BUDGET_FRACTION)
  for (const { path, size } of logs) if (size > share) tryOr(null, () => trimUnlessLocked(path, share))
  return room
}

/** Calls `trimLogs` only if space is short, and otherwise costs one system call. Call before writing beside the logs. */
export function makeRoom(dir: string): void {
  if (tryOr(Infinity, () => freeSpaceOf(dir).freeBytes) < SHORT_BYTES) trimLogs(dir)
}

function listLogs(dir: string): { path: string; size: number }[] {
  const paths = readdirSync(dir).flatMap((name) => (name.endsWith(".log") ? join(dir, name) : []))
  return paths.flatMap((path) => {
    const stats = lstatSync(path, { throwIfNoEntry: false })
    return stats?.isFile() ? { path, size: stats.size } : []
  })
}

/** Calls `lock` until it succeeds or the wait is over. The caller sleeps for the milliseconds that are yielded. */
export function* pausesUntilLocked(lock: () => boolean): Generator<number> {
  for (let waitedMs = 0; !lock() && waitedMs < LOCK_WAIT_MS; waitedMs++) yield 1
}

/** A trim needs the exclusive lock; appends and reads take the shared lock. A locked log is left to the next check. */
function trimUnlessLocked(path: string, share: number): void {
  closeAfter(openSync(path, "r+"), (fd) => {
    if (tryLock(fd) && fstatSync(fd).size > share) keepTail(fd, Math.floor(share / 2))
  })
}

/**
 * Keeps the last `bytes` of a log, from the beginning of a line. The bytes move within the file, which needs no free
 * space. `fd` must not be open for appending. Supervisors before 0.6 take no lock, so output that arrives during the
 * move is moved too.
 */
export function keepTail(fd: number, bytes: number): void {
  const buffer = Buffer.alloc(bytes)
  let from = Math.max(fstatSync(fd).size - bytes, 0)
  let length = readSync(fd, buffer, 0, bytes, from)
  // The search leaves out the last byte, so that the end of one long line is kept.
  let start = from === 0 ? 0 : buffer.subarray(0, length - 1).indexOf("\n") + 1
  let end = 0
  while (length > 0) {
    end += writeSync(fd, buffer, start, length - start, end)
    from += length
    start = 0
    length = readSync(fd, buffer, 0, bytes, from)
  }
  ftruncateSync(fd, Math.min(end, fstatSync(fd).size))
}
