/** Describes a failed walk, shortens it, and saves its steps with the logs. */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { SAVED_RUNS } from "../support/environment.ts"
import { saveFiles } from "../support/harness.ts"
import { Coverage } from "./coverage.ts"
import { commandOf } from "./steps.ts"
import { type Failure, replayOf, type WalkOptions, walk } from "./walk.ts"

const PROBLEMS_SHOWN = 8
/** A replay waits this long for the hosts to agree. */
const SHORT_PATIENCE_MS = 3_000

export interface Failed {
  steps: string[]
  failure: Failure
}

export function describeFailure({ steps, failure }: Failed, shown = PROBLEMS_SHOWN): string {
  const lines = failure.problems.slice(0, shown).map((problem) => `  ${problem}`)
  const more = failure.problems.length - lines.length
  return [
    `FAILED at line ${steps.length}, ${steps.at(-1)}`,
    ...lines,
    ...(more > 0 ? [`  and ${more} more`] : []),
  ].join("\n")
}

/** Writes `steps` and the logs. Returns the directory. */
export function saveFailure(name: string, failed: Failed): string {
  const directory = join(SAVED_RUNS.parity, name)
  rmSync(directory, { recursive: true, force: true })
  const comment = describeFailure(failed, Number.POSITIVE_INFINITY).replaceAll(/^/gm, "# ")
  return saveFiles(directory, { steps: `${comment}\n${failed.steps.join("\n")}\n` }, failed.failure.logs)
}

/**
 * Leaves out ever smaller runs of steps while the same kind of difference follows, for at most `seconds`. Any list is a
 * valid walk, since a step that has lost its container fails on both hosts.
 */
export async function shorten(failed: Failed, options: WalkOptions, seconds: number): Promise<Failed> {
  const end = performance.now() + seconds * 1_000
  const quiet = { ...options, coverage: new Coverage(), patienceMs: SHORT_PATIENCE_MS, onStep: undefined }
  let shortest = failed
  for (let size = Math.ceil(failed.steps.length / 4); size >= 1; size = Math.floor(size / 2))
    for (let to = shortest.steps.length - 1; to > 0 && performance.now() < end; to -= size) {
      const isKept = (step: string, at: number) => at < to - size || at >= to || commandOf(step) === "start-docker"
      const candidate = shortest.steps.filter(isKept)
      if (candidate.length === shortest.steps.length) continue
      const { steps, failure } = await walk(replayOf(candidate), quiet)
      if (failure?.kind === failed.failure.kind) shortest = { steps, failure }
    }
  return shortest
}
