/** Measures single pings without a process: sending is one system call. */
import type { Pinger } from "../test/support/pinger.ts"

/** Polls without a pause for so long, as a sleep would take longer than the measured time. */
const BUSY_POLL_MS = 20

/** Sends one echo request; true if it is answered within the time. It is not repeated. */
export async function isAnswered(pinger: Pinger, address: string, timeoutMs: number): Promise<boolean> {
  const start = performance.now()
  pinger.ping(address)
  while (pinger.unanswered().includes(address)) {
    const waited = performance.now() - start
    if (waited > timeoutMs) return false
    if (waited > BUSY_POLL_MS) await Bun.sleep(1)
  }
  return true
}
