/** Runs worker processes and reads their results. */
import { join } from "node:path"
import type { WorkerOutput, WorkerTask } from "./worker.ts"

/** A simulation takes a second: a worker without output for so long hangs. */
const SILENCE_MAX_MS = 120_000

/** Runs one worker to its end. `onOutput` gets each of its results, and stops the worker by returning false. */
export async function runWorker(work: WorkerTask, onOutput: (line: WorkerOutput) => boolean): Promise<void> {
  const child = Bun.spawn([process.execPath, join(import.meta.dir, "worker.ts"), JSON.stringify(work)], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "inherit",
  })
  let rest = ""
  const decoder = new TextDecoder()
  let continues = true
  let isSilent = false
  const watch = setInterval(() => {
    if (isSilent) child.kill()
    isSilent = true
  }, SILENCE_MAX_MS)
  for await (const bytes of child.stdout) {
    isSilent = false
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n")
    rest = lines.pop() ?? ""
    for (const line of lines) if (continues) continues = onOutput(JSON.parse(line) as WorkerOutput)
    if (!continues) child.kill()
  }
  clearInterval(watch)
  const status = await child.exited
  if (continues && status !== 0) throw new Error(`a worker ended with status ${status}`)
}
