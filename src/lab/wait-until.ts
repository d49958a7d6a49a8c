import { POLL_MS } from "./limits.ts"

/** Resolves to true when `isTrue` holds, or to false after `ms`. */
export async function waitUntil(isTrue: () => boolean | Promise<boolean>, ms: number, pauseMs = POLL_MS) {
  const until = performance.now() + ms
  while (!(await isTrue())) {
    if (performance.now() >= until) return false
    await Bun.sleep(pauseMs)
  }
  return true
}
