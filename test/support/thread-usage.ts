/** What the threads of a process have used, from proc_pid_status(5) and Documentation/scheduler/sched-stats.rst. */
import { readdirSync, readFileSync } from "node:fs"
import { tryOr } from "../../src/base/errors.ts"

export interface Usage {
  processorMs: number
  /** Each time that a thread has begun to wait. */
  wakeUps: number
}

/** Returns the function that tells what was used since. Threads that have ended by then are left out. */
export function countUsage(pids: readonly number[]): () => Usage {
  const before = threadsOf(pids)
  return () => {
    const sum = { processorMs: 0, wakeUps: 0 }
    for (const [path, now] of threadsOf(pids)) {
      sum.processorMs += now.processorMs - (before.get(path)?.processorMs ?? 0)
      sum.wakeUps += now.wakeUps - (before.get(path)?.wakeUps ?? 0)
    }
    return sum
  }
}

function threadsOf(pids: readonly number[]): Map<string, Usage> {
  const paths = pids.flatMap((pid) => readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`))
  return new Map(paths.flatMap((path) => tryOr([], () => [[path, usageOf(path)] as const])))
}

function usageOf(thread: string): Usage {
  return {
    processorMs: Number.parseInt(readFileSync(`${thread}/schedstat`, "latin1"), 10) / 1e6,
    wakeUps: Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(readFileSync(`${thread}/status`, "latin1"))![1]),
  }
}
