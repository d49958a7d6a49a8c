import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { Results, Size } from "./results.ts"

/** Runs one simulation in a child process, and removes its files, also after an interrupt. */
export async function runSimulation(size: Size): Promise<Results> {
  const directory = mkdtempSync(join(tmpdir(), "ovl-big-cluster-"))
  const worker = Bun.spawn([process.execPath, join(import.meta.dir, "worker.ts"), JSON.stringify(size), directory])
  const stop = () => worker.kill()
  process.on("SIGINT", stop).on("SIGTERM", stop)
  try {
    const output = await new Response(worker.stdout).text()
    if ((await worker.exited) !== 0) throw new Error(`the simulation of ${size.nodes} nodes did not finish`)
    // JSON has null in place of an infinite time.
    return JSON.parse(output, (_, value) => value ?? Number.POSITIVE_INFINITY)
  } finally {
    process.off("SIGINT", stop).off("SIGTERM", stop)
    rmSync(directory, { recursive: true, force: true })
  }
}
