/** The build's check of its result. */
import { spawnSync } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"

const CHECK_TIMEOUT_MS = 120_000

/**
 * Lets the executable `program` create a store, write to it and read it again. Throws with the program's message if it
 * cannot. The store is beside the program for that time, because /tmp may be mounted noexec.
 */
export function checkProgram(program: string): void {
  const directory = mkdtempSync(join(dirname(program), ".check-"))
  try {
    const done = spawnSync(program, ["__check-store", directory], { encoding: "utf8", timeout: CHECK_TIMEOUT_MS })
    if (done.status === 0) return
    const why = done.error?.message ?? (done.stderr.trim() || `ended with ${done.signal ?? `status ${done.status}`}`)
    throw new Error(`the new executable cannot open a store, and was discarded\n${why}`)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}
