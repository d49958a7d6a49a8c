/** Runs a command and restarts it according to its restart policy. */
import type { Clock } from "../../base/clock.ts"
import { nextRestart, type RestartPolicy, type Restarts } from "../../model/workload-options.ts"

export interface KeepRunningOptions<Exit extends { exitCode: number }> {
  policy: RestartPolicy
  /** Restarts by an earlier supervisor of the same command. */
  restartCount: number
  clock: Clock
  /** Starts the command and resolves when it has ended. */
  run: (restartCount: number) => Promise<Exit>
  /** Called before the pause that precedes a restart. */
  onPause: (exit: Exit, next: Restarts) => void
  /** Abort it to end the command without a restart. */
  stop: AbortSignal
}

/** Resolves with the command's final exit. */
export async function keepRunning<Exit extends { exitCode: number }>(options: KeepRunningOptions<Exit>): Promise<Exit> {
  const { policy, clock, stop } = options
  let restarts: Restarts = { count: options.restartCount, delayMs: 0 }
  for (;;) {
    const started = clock.monotonic()
    const exit = await options.run(restarts.count)
    const ranMs = clock.monotonic() - started
    const next = stop.aborted ? null : nextRestart(policy, restarts, { exitCode: exit.exitCode, ranMs })
    if (next === null) return exit
    restarts = next
    options.onPause(exit, next)
    await pause(next.delayMs, clock, stop)
    if (stop.aborted) return exit
  }
}

/** Ends early when `stop` is aborted. */
function pause(ms: number, clock: Clock, stop: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      cancel()
      stop.removeEventListener("abort", end)
      resolve()
    }
    const cancel = clock.after(ms, end)
    stop.addEventListener("abort", end)
  })
}
