/** Corrects an error about the local daemon by what its process shows. Only root can inspect that process. */
import { existsSync, readFileSync } from "node:fs"
import { dirname } from "node:path"
import { runningDaemon, socketPath, waitReasonFile } from "../../agent/host/run-dir.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { obstacleOf } from "../../linux/process/process-obstacle.ts"
import { socketBehind } from "./chosen-node.ts"

/**
 * Returns the error with the same code and a text about the process of the socket's daemon, or null if that process
 * explains nothing.
 */
export function withDaemonState(error: OvlError, socket: string): OvlError | null {
  const path = socketBehind(socket)
  const pid = daemonAt(path)
  if (pid === null) return null
  const explained = (state: string, hint: string) =>
    new OvlError(error.code, `${error.message}; the daemon (pid ${pid}) ${state}`, { kind: error.kind, hint })
  const obstacle = obstacleOf(pid)
  if (obstacle) return explained(obstacle.state, obstacle.hint)
  if (error.code !== "no_daemon") return null
  const reason = tryOr(null, () => JSON.parse(readFileSync(waitReasonFile(dirname(path)), "utf8")))
  if (reason) {
    const message = `the daemon (pid ${pid}) waits for its cluster: ${reason.message}`
    return new OvlError(error.code, message, { hint: reason.hint })
  }
  if (existsSync(path)) return explained("still runs", "it is starting or stopping: repeat this command")
  return explained(
    "still runs, but its socket was deleted or is not open yet",
    "repeat this command; if the socket stays missing, the daemon's log says why, and a restart does not interrupt the workloads",
  )
}

function daemonAt(path: string): number | null {
  return path === socketPath(dirname(path)) ? runningDaemon(dirname(path)) : null
}
