/** Waits for conditions that a cluster reaches some time after the last fault; a busy machine may delay it by an election. */

const POLL_MS = 50
/** For one condition after the last fault. */
export const RECOVERY_TIMEOUT_MS = 15_000

/** Throws with `what` when it takes too long. */
export async function eventually(what: string, holds: () => Promise<boolean>, timeoutMs: number): Promise<void> {
  if (!(await becomesTrue(holds, timeoutMs))) throw new Error(`did not come true within ${timeoutMs / 1000} s: ${what}`)
}

/** Whether the condition held before the timeout. */
export async function becomesTrue(holds: () => Promise<boolean>, timeoutMs: number): Promise<boolean> {
  const end = performance.now() + timeoutMs
  while (!(await holds())) {
    if (performance.now() > end) return false
    await Bun.sleep(POLL_MS)
  }
  return true
}
