/** Handling of Ctrl-C: the normal end of commands such as `events -f`, and an explained interruption of others. */

/** Runs `work` with an abort signal that fires on SIGINT and SIGTERM. */
export async function untilInterrupted<T>(work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const stop = new AbortController()
  const end = () => stop.abort()
  const signals = ["SIGINT", "SIGTERM"] as const
  for (const signal of signals) process.on(signal, end)
  try {
    return await work(stop.signal)
  } finally {
    for (const signal of signals) process.off(signal, end)
  }
}

/** Waits for work that can be interrupted at any point. On SIGINT calls `onInterrupt`, then ends the process by that signal. */
export async function noticeOnInterrupt<T>(work: Promise<T>, onInterrupt: () => void): Promise<T> {
  const end = () => {
    process.off("SIGINT", end)
    onInterrupt()
    process.kill(process.pid, "SIGINT")
  }
  process.on("SIGINT", end)
  try {
    return await work
  } catch (error) {
    // Ctrl-C in a terminal also ends our child processes; that may be noticed before the signal arrives.
    await Bun.sleep(INTERRUPT_MS)
    throw error
  } finally {
    process.off("SIGINT", end)
  }
}

const INTERRUPT_MS = 50
