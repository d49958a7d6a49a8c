/**
 * The only module of the tests that may sleep (`scripts/lint/bare-sleep.grit`). A test waits for a condition. Where time
 * itself has to pass, the function's name gives the reason, and a longer pause must not make the test fail.
 */

const POLL_MS = 2
const POLL_MAX_MS = 300
const STEADY_POLL_MS = 50
/** Generous, as several test files share the processors. */
export const WAIT_TIMEOUT_MS = 20_000
/** For one condition after the last fault; a busy machine may delay it by an election. */
export const RECOVERY_TIMEOUT_MS = 15_000

type Description = string | (() => string)

const textOf = (what: Description) => (typeof what === "string" ? what : what())

/** Waits until `holds` returns true. Throws with `what` after the timeout. */
export async function until(
  holds: () => boolean,
  what: Description = String(holds),
  timeoutMs = WAIT_TIMEOUT_MS,
): Promise<void> {
  const begun = performance.now()
  const end = begun + timeoutMs
  for (;;) {
    const start = performance.now()
    if (holds()) return
    const now = performance.now()
    if (now > end) throw new Error(`did not come true: ${textOf(what)}`)
    // A check that starts a program must not take a processor from what it waits for, nor from other tests.
    await Bun.sleep(Math.max(POLL_MS, now - start, Math.min((now - begun) / 4, POLL_MAX_MS)))
  }
}

/** As `until`, for code that cannot await. */
export function untilSync(
  holds: () => boolean,
  what: Description = String(holds),
  { timeoutMs = WAIT_TIMEOUT_MS, pauseMs = STEADY_POLL_MS } = {},
): void {
  for (const end = performance.now() + timeoutMs; !holds(); Bun.sleepSync(pauseMs))
    if (performance.now() > end) throw new Error(`did not come true: ${textOf(what)}`)
}

/** As `until`, for a condition that is asynchronous. */
export async function eventually(what: string, holds: () => Promise<boolean>, timeoutMs: number): Promise<void> {
  if (!(await becomesTrue(holds, timeoutMs))) throw new Error(`did not come true within ${timeoutMs / 1000} s: ${what}`)
}

/** Whether the condition held before the timeout. */
export async function becomesTrue(
  holds: () => boolean | Promise<boolean>,
  timeoutMs: number,
  pauseMs = STEADY_POLL_MS,
): Promise<boolean> {
  const end = performance.now() + timeoutMs
  while (!(await holds())) {
    if (performance.now() > end) return false
    await Bun.sleep(pauseMs)
  }
  return true
}

/** Lets the event loop turn once, so that all promises settle that wait for neither a timer nor another process. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/** Proves an absence: throws with `what` if `holds` returns false at the start of the span, within it, or at its end. */
export async function staysTrue(
  holds: () => boolean,
  spanMs: number,
  what: Description = String(holds),
): Promise<void> {
  const hasEnded = await becomesTrue(() => !holds(), spanMs, Math.min(spanMs / 4, POLL_MAX_MS))
  if (hasEnded) throw new Error(`did not stay true: ${textOf(what)}`)
}

/** Proves an absence: throws if the promise settles within the span. */
export function staysPending(promise: Promise<unknown>, spanMs: number): Promise<void> {
  return staysTrue(() => Bun.peek.status(promise) === "pending", spanMs, "the promise is pending")
}

/** Gives something that must not happen the time to happen. The caller then reads a capture, a log or a counter. */
export function watchForAbsence(spanMs: number): Promise<void> {
  return Bun.sleep(spanMs)
}

/** Lets a period of the program end, such as a lifetime, if the test can neither set its clock nor observe the end. */
export function outlast(periodMs: number): Promise<void> {
  return Bun.sleep(periodMs)
}

/** Lets the window pass over which a rate is measured. */
export function measureFor(windowMs: number): Promise<void> {
  return Bun.sleep(windowMs)
}

/** Pauses between two requests of a load, or between two samples. */
export function pace(pauseMs: number): Promise<void> {
  return Bun.sleep(pauseMs)
}

/** Pauses between two attempts of a loop that `becomesTrue` cannot express, such as one with growing pauses. */
export function backOff(pauseMs: number): Promise<void> {
  return Bun.sleep(pauseMs)
}

/** Lets work run before a fault hits it. The test must pass wherever the fault hits. */
export function delayFault(delayMs: number): Promise<void> {
  return Bun.sleep(delayMs)
}

/** Lets an injected fault last. */
export function holdFault(durationMs: number): Promise<void> {
  return Bun.sleep(durationMs)
}

/** Makes a fake slow. */
export function simulateLatency(latencyMs: number): Promise<void> {
  return Bun.sleep(latencyMs)
}

/** Stalls this thread and its event loop. */
export function blockThread(durationMs: number): void {
  Bun.sleepSync(durationMs)
}
