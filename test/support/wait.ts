/** Waits for conditions, so that no test asserts a time. */

const POLL_MS = 2
const POLL_MAX_MS = 300
const STEADY_POLL_MS = 50
/** Generous, as several test files share the processors. */
export const WAIT_TIMEOUT_MS = 20_000
/** For one condition after the last fault; a busy machine may delay it by an election. */
export const RECOVERY_TIMEOUT_MS = 15_000

/** Waits until `holds` returns true. Throws with `what` after the timeout. */
export async function until(
  holds: () => boolean,
  what: string | (() => string) = String(holds),
  timeoutMs = WAIT_TIMEOUT_MS,
): Promise<void> {
  const begun = performance.now()
  const end = begun + timeoutMs
  for (;;) {
    const start = performance.now()
    if (holds()) return
    const now = performance.now()
    if (now > end) throw new Error(`did not come true: ${typeof what === "string" ? what : what()}`)
    // A check that starts a program must not take a processor from what it waits for, nor from other tests.
    await Bun.sleep(Math.max(POLL_MS, now - start, Math.min((now - begun) / 4, POLL_MAX_MS)))
  }
}

/** As `until`, for code that cannot await. */
export function untilSync(holds: () => boolean): void {
  for (const end = performance.now() + WAIT_TIMEOUT_MS; !holds(); Bun.sleepSync(STEADY_POLL_MS))
    if (performance.now() > end) throw new Error(`did not come true: ${holds}`)
}

/** As `until`, for a condition that is asynchronous. */
export async function eventually(what: string, holds: () => Promise<boolean>, timeoutMs: number): Promise<void> {
  if (!(await becomesTrue(holds, timeoutMs))) throw new Error(`did not come true within ${timeoutMs / 1000} s: ${what}`)
}

/** Whether the condition held before the timeout. */
export async function becomesTrue(holds: () => Promise<boolean>, timeoutMs: number): Promise<boolean> {
  const end = performance.now() + timeoutMs
  while (!(await holds())) {
    if (performance.now() > end) return false
    await Bun.sleep(STEADY_POLL_MS)
  }
  return true
}
