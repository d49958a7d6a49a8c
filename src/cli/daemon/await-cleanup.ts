/**
 * Waits for the daemon's clean-up after `ovl leave`. The daemon answers the request before it cleans up, because it
 * must not handle a request afterwards.
 */
import { existsSync } from "node:fs"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { cleanUpFailureFile, pidFile, runningDaemon } from "../../agent/host/run-dir.ts"
import { OvlError } from "../../base/errors.ts"
import { pidAlive } from "../../linux/process/process.ts"

const CLEANUP_TIMEOUT_MS = 120_000
const POLL_MS = 20

/** Resolves when the daemon of this run directory has removed its pid file and ended. Errors: cleanup_failed. */
export async function awaitCleanUp(runDir: string, sleep: (ms: number) => Promise<void>): Promise<void> {
  // `pid` is null unless the caller is root, because only root can read the pid file.
  const pid = runningDaemon(runDir)
  for (let waitedMs = 0; waitedMs < CLEANUP_TIMEOUT_MS; waitedMs += POLL_MS) {
    const isRunning = pid !== null && pidAlive(pid)
    const failure = readTextIfExists(cleanUpFailureFile(runDir))
    if (failure) throw cleanUpFailed(failure)
    if (!isRunning && !existsSync(pidFile(runDir))) return
    if (!isRunning && pid !== null) throw cleanUpFailed("the daemon exited before the clean-up was complete")
    await sleep(POLL_MS)
  }
  throw cleanUpFailed(`the daemon has not finished within ${CLEANUP_TIMEOUT_MS / 1_000} s`)
}

function cleanUpFailed(why: string): OvlError {
  return new OvlError("cleanup_failed", `this node has left its cluster, but the host is not cleaned up: ${why}`, {
    hint: "remove the cause, then run `ovl down --all`, which stops any workloads and deletes the data that is left",
  })
}
