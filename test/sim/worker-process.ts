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
  let hangs = false
  const kill = () => child.kill()
  // The failure of another worker ends this process, and this worker must not run on without it.
  process.once("exit", kill)
  const watch = setInterval(() => {
    hangs = isSilent
    if (hangs) kill()
    isSilent = true
  }, SILENCE_MAX_MS)
  for await (const line of linesOf(child.stdout)) {
    isSilent = false
    if (continues) continues = onOutput(JSON.parse(line) as WorkerOutput)
    if (!continues) child.kill()
  }
  clearInterval(watch)
  const status = await child.exited
  process.off("exit", kill)
  if (hangs) throw new Error(`a worker printed nothing for ${SILENCE_MAX_MS / 1_000} s: it hangs, or gets no processor`)
  if (continues && status !== 0) throw new Error(`a worker ended with status ${status}`)
}
