/** Saves the history, logs, plan and violations of a run. */
import { join } from "node:path"
import { SAVED_RUNS } from "../support/environment.ts"
import type { RunResult } from "./run.ts"
import { saveFiles } from "../support/harness.ts"

/** Removed by `make clean`. */
export interface SavedRun {
  seed: number
  result: RunResult
  logs: ReadonlyMap<string, string>
  plan: readonly string[]
}

/** Writes to `seed-N` in `directory` or `dist/chaos`, replacing an earlier run of that seed. Returns the path. */
export function saveRun({ seed, result, logs, plan }: SavedRun, directory = SAVED_RUNS.chaos): string {
  const files = {
    "history.jsonl": result.recorder.text(),
    "stale.jsonl": lines(result.recorder.stale),
    "locks.jsonl": lines(result.locks),
    "plan.txt": `${plan.join("\n")}\n`,
    "violations.txt": `${result.violations.join("\n")}\n`,
  }
  return saveFiles(join(directory, `seed-${seed}`), files, logs)
}

function lines(rows: readonly object[]): string {
  return rows.map((row) => `${JSON.stringify(row)}\n`).join("")
}
