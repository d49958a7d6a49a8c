/**
 * Runs tasks side by side as far as the processors have time for them. A fixed number starves each task on a machine that
 * has other work, until a daemon misses the limit of its start.
 */
import { readFileSync } from "node:fs"

const SAMPLE_MS = 500
/** Of all processors, during one sample. */
const IDLE_SHARE_MIN = 0.1

export interface Limits {
  /** So many run whatever the load. */
  least: number
  most: number
}

/** Starts the tasks in order. `isIdle` takes a sample of the load. */
export async function runWhenIdle(
  tasks: readonly (() => Promise<unknown>)[],
  { least, most }: Limits,
  isIdle = hasIdleProcessor,
): Promise<void> {
  const running = new Set<Promise<unknown>>()
  for (const task of tasks) {
    while (running.size >= Math.min(least, most)) {
      const ended = Promise.race(running).then(() => false)
      if (await (running.size < most ? Promise.race([ended, isIdle()]) : ended)) break
    }
    const run: Promise<unknown> = task().finally(() => running.delete(run))
    running.add(run)
  }
  await Promise.all(running)
}

async function hasIdleProcessor(): Promise<boolean> {
  const before = ticks()
  await Bun.sleep(SAMPLE_MS)
  const after = ticks()
  return after.idle - before.idle >= IDLE_SHARE_MIN * (after.all - before.all)
}

/** The first line of /proc/stat has user, nice, system, idle, iowait, irq, softirq and steal (proc(5)). */
function ticks(): { idle: number; all: number } {
  const times = readFileSync("/proc/stat", "utf8").split(/\s+/, 9).slice(1).map(Number)
  return { idle: times[3]! + times[4]!, all: times.reduce((sum, each) => sum + each) }
}
