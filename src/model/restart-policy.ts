/**
 * When the command of a detached workload is started again: the policies and delays of Docker. Without zod, because the
 * command line checks them too.
 */
import { OvlError } from "../base/errors.ts"

const RESTART_MODES = ["no", "on-failure", "always", "unless-stopped"] as const

export interface RestartPolicy {
  mode: (typeof RESTART_MODES)[number]
  /** Restarts of `on-failure`; 0: unlimited. */
  retriesMax: number
}

/** Delay before the first restart. It doubles with each further one. */
const RESTART_DELAY_MIN_MS = 100
const RESTART_DELAY_MAX_MS = 60_000
/** A command that ran for this time starts again at the shortest delay. */
const RESTART_RESET_MS = 10_000

const PATTERN = /^(no|always|unless-stopped|on-failure(?::(\d{1,9}))?)$/

/** Errors: `restart_policy_invalid` (usage). */
export function parseRestartPolicy(text: string): RestartPolicy {
  const match = PATTERN.exec(text)
  if (match) return { mode: text.replace(/:.*/, "") as RestartPolicy["mode"], retriesMax: Number(match[2] ?? 0) }
  throw new OvlError("restart_policy_invalid", `restart policy ${JSON.stringify(text)}: unknown`, {
    kind: "usage",
    hint: "use no, always, unless-stopped, on-failure, or on-failure:N for at most N restarts",
  })
}

/** The restarts so far, and the delay before the last one; 0 before the first. */
export interface Restarts {
  count: number
  delayMs: number
}

export const NO_RESTARTS: Restarts = { count: 0, delayMs: 0 }

/** What follows the end of a command: the next restart, or null if it stays ended. */
export function nextRestart(
  policy: RestartPolicy,
  { count, delayMs }: Restarts,
  ended: { exitCode: number; ranMs: number },
): Restarts | null {
  if (policy.mode === "no") return null
  if (policy.mode === "on-failure") {
    const isUsedUp = policy.retriesMax > 0 && count >= policy.retriesMax
    if (ended.exitCode === 0 || isUsedUp) return null
  }
  const doubled = ended.ranMs >= RESTART_RESET_MS ? 0 : delayMs * 2
  return { count: count + 1, delayMs: Math.min(Math.max(doubled, RESTART_DELAY_MIN_MS), RESTART_DELAY_MAX_MS) }
}

/** How a workload ended: by `ovl stop`, or by itself. */
export type WorkloadEnd = "stopped" | "exited"

/** Whether the next start of the node starts the workload again. `end` is null if it was running. */
export function isRestoredAtStart({ mode }: RestartPolicy, end: WorkloadEnd | null): boolean {
  if (mode === "no") return false
  return end === null || mode === "always" || (mode === "unless-stopped" && end === "exited")
}
