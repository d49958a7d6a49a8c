/** Turns a failed walk into the shortest list of steps that repeats it, and saves that with the logs. */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { SAVED_RUNS } from "../support/environment.ts"
import { shrink } from "./shrink.ts"
import type { Programs } from "./site.ts"
import type { Step } from "./step.ts"
import { type Failure, PATIENCE_MS, walk } from "./walk.ts"
import { Watch } from "./watch/watch.ts"
import { saveFiles } from "../support/harness.ts"

/** A replay waits this long for the failure. The result is confirmed with the full time. */
const SHORT_PATIENCE_MS = 3_000
const PROBLEMS_SHOWN = 6

export interface Failed {
  steps: Step[]
  failure: Failure
}

export function describeFailure({ steps, failure }: Failed): string {
  const where = failure.isAtEnd ? "at the end" : `at step ${steps.length}, ${steps.at(-1)!.line}`
  const lines = failure.problems.slice(0, PROBLEMS_SHOWN).map(({ kind, text }) => `  ${kind}: ${text}`)
  const more = failure.problems.length - lines.length
  return [`FAILED ${where}`, ...lines, ...(more > 0 ? [`  and ${more} more`] : [])].join("\n")
}

export const listOf = (steps: readonly Step[]) => steps.map(({ line }) => `${line}\n`).join("")

/** The shortest failing walk that was found in `seconds`, and a sentence that says how sure that is. */
export async function shorten(failed: Failed, programs: Programs, seconds: number): Promise<Failed & { note: string }> {
  const { isAtEnd, problems } = failed.failure
  const { kind } = problems[0]!
  const repeat = async (plan: Step[], lastPatienceMs: number): Promise<Failed | null> => {
    const { steps, failure } = await walk(plan, { programs, lastPatienceMs, skipsEnd: !isAtEnd, watch: new Watch() })
    return failure?.problems.some((each) => each.kind === kind) ? { steps, failure } : null
  }
  // Health takes its time also when it is right.
  const patienceMs = isAtEnd || /^health|^leader/.test(kind) ? PATIENCE_MS : SHORT_PATIENCE_MS
  const end = performance.now() + seconds * 1_000
  const { steps, isMinimal } = await shrink(failed.steps, {
    replay: async (plan) => (await repeat(plan, patienceMs))?.steps ?? null,
    isOutOfTime: () => performance.now() >= end,
  })
  const bound = `shrinking stopped at its limit of ${seconds} s, so a shorter list may exist`
  if (steps === failed.steps) return { ...failed, note: isMinimal ? "no shorter list has repeated it" : bound }
  const confirmed = await repeat(steps, PATIENCE_MS)
  if (confirmed === null) return { ...failed, note: `a list of ${steps.length} steps failed once, but not again` }
  return { ...confirmed, note: isMinimal ? "no step can be left out" : bound }
}

/** Writes `steps` and the log of each host. Returns the directory. */
export function saveFailure(name: string, failed: Failed): string {
  const directory = join(SAVED_RUNS.chores, name)
  rmSync(directory, { recursive: true, force: true })
  const steps = `${describeFailure(failed).replaceAll(/^/gm, "# ")}\n${listOf(failed.steps)}`
  return saveFiles(directory, { steps }, Object.entries(failed.failure.logs))
}
