import { POLL_MS } from "./limits.ts"

/** Resolves when `isTrue` holds, at the latest after `ms`. */
export async function waitUntil(
  isTrue: () => boolean | Promise<boolean>,
  ms: number,
  pauseMs = POLL_MS,
): Promise<void> {
  const until = performance.now() + ms
  while (!(await isTrue()) && performance.now() < until) await Bun.sleep(pauseMs)
}
