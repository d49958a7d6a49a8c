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

const REPEAT_MS = 50
const UNREACHABLE_MS = 30_000

/** Pings an address that was not pinged before, until it answers. `answeredAt` is by `performance.now`. */
export async function pingUntilAnswered(
  pinger: Pinger,
  address: string,
): Promise<{ answeredAt: number; isFirstLost: boolean }> {
  const start = performance.now()
  const unanswered = () => pinger.unanswered().filter((each) => each === address).length
  let sent = 0
  for (let waited = 0; unanswered() === sent; waited = performance.now() - start) {
    if (waited > UNREACHABLE_MS) throw new Error(`${address} does not answer`)
    if (waited >= sent * REPEAT_MS) {
      pinger.ping(address)
      sent++
    } else if (waited > BUSY_POLL_MS) await Bun.sleep(1)
  }
  const answeredAt = performance.now()
  // Requests that have waited for the neighbour's address are answered together.
  if (sent > 1) await Bun.sleep(REPEAT_MS)
  return { answeredAt, isFirstLost: unanswered() > 0 }
}
