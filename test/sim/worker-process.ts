/** Runs worker processes and reads their results. */
import { join } from "node:path"
import type { WorkerOutput, WorkerTask } from "./worker.ts"
import { linesOf } from "../support/lines.ts"

/** A simulation takes a second: a worker without output for so long hangs. */
const SILENCE_MAX_MS = 120_000

/** The simulation of seed 1, with all faults and no mutant. */
export const PLAIN: WorkerTask = {
  first: 1,
  step: 1,
  count: 1,
  untilFailure: false,
  events: null,
  off: [],
  mutant: null,
}

/** Runs one worker to its end. `onOutput` gets each of its results, and stops the worker by returning false. */
export async function runWorker(work: WorkerTask, onOutput: (line: WorkerOutput) => boolean): Promise<void> {
  const child = Bun.spawn([process.execPath, join(import.meta.dir, "worker.ts"), JSON.stringify(work)], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "inherit",
  })
  let continues = true
  let isSilent = false
  const watch = setInterval(() => {
    if (isSilent) child.kill()
    isSilent = true
  }, SILENCE_MAX_MS)
  for await (const line of linesOf(child.stdout)) {
    isSilent = false
    if (continues) continues = onOutput(JSON.parse(line) as WorkerOutput)
    if (!continues) child.kill()
  }
  clearInterval(watch)
  const status = await child.exited
  if (continues && status !== 0) throw new Error(`a worker ended with status ${status}`)
}
