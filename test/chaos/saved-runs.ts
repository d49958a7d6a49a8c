/** Saves the history, logs, plan and violations of a run. */
import { mkdirSync, writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import type { RunResult } from "./run.ts"

/** Removed by `make clean`. */
const DIRECTORY = resolve(import.meta.dir, "../../dist/chaos")

export interface SavedRun {
  seed: number
  result: RunResult
  logs: ReadonlyMap<string, string>
  plan: readonly string[]
}

/** Writes to `seed-N` in `directory` or `dist/chaos`, replacing an earlier run of that seed. Returns the path. */
export function saveRun(directory: string | null, { seed, result, logs, plan }: SavedRun): string {
  const runDirectory = join(directory ?? DIRECTORY, `seed-${seed}`)
  mkdirSync(runDirectory, { recursive: true })
  const write = (name: string, text: string) => writeFileSync(join(runDirectory, name), text)
  write("history.jsonl", result.recorder.text())
  write("stale.jsonl", lines(result.recorder.stale))
  write("locks.jsonl", lines(result.locks))
  write("plan.txt", `${plan.join("\n")}\n`)
  write("violations.txt", `${result.violations.join("\n")}\n`)
  for (const [name, log] of logs) write(`${name}.log`, log)
  return runDirectory
}

function lines(rows: readonly object[]): string {
  return rows.map((row) => `${JSON.stringify(row)}\n`).join("")
}
