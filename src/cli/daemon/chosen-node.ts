/** Finds the run directory of the node that `--socket` names, for commands that work on the node's files. */
import { existsSync, readdirSync, readlinkSync, statSync } from "node:fs"
import { basename, dirname, resolve } from "node:path"
import { pidFile, recordedDataDir, runningDaemon, socketPath } from "../../agent/host/run-dir.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import type { BaseContext } from "../context.ts"
import { PRECEDENCE } from "../option.ts"
import { usageError } from "../usage-error.ts"

/** The kernel's limit of symbolic links in one path, see path_resolution(7). */
const LINKS_MAX = 40

/** Follows symbolic links to the socket's real path, even if the socket no longer exists. */
export function socketBehind(link: string): string {
  let path = resolve(link)
  try {
    for (let links = 0; links < LINKS_MAX; links++) path = resolve(dirname(path), readlinkSync(path))
  } catch {
    // `readlinkSync` throws at the first path that is not a link, which is the result.
  }
  return path
}

/**
 * The run directory of the node that `down` removes. `down` clears the caller's own namespaces, so a node that only the
 * socket names must be in them. Errors: options_conflict, no_daemon, daemon_elsewhere.
 */
export function runDirToRemove({ settings, origins }: BaseContext): string {
  const socket = socketBehind(settings.socket)
  if (isSameFile(socket, resolve(socketPath(settings.runDir)))) return settings.runDir
  if (PRECEDENCE.indexOf(origins["run-dir"]) < PRECEDENCE.indexOf(origins.socket)) return settings.runDir
  if (origins["run-dir"] === "line")
    throw usageError("options_conflict", "down: --socket and --run-dir name different nodes", "leave out one of them")
  const runDir = dirname(socket)
  const pid = socket === socketPath(runDir) ? runningDaemon(runDir) : null
  if (socket !== socketPath(runDir) || (pid === null && recordedDataDir(runDir) === null))
    throw new OvlError("no_daemon", `down: no node has the socket ${settings.socket}`, {
      hint: "if the node is down already, name it with --run-dir and --data-dir",
    })
  // Only a running daemon shows in which namespaces the node is.
  if (pid !== null && runsHere(pid, runDir)) return runDir
  throw new OvlError("daemon_elsewhere", `down: the node of ${settings.socket} may be in other namespaces`, {
    hint: "repeat this command with --run-dir DIR in place of --socket, in that node's network and mount namespaces",
  })
}

/**
 * Whether the daemon runs in this process's network and mount namespaces. The pid may come from another pid namespace,
 * so the process must also have the pid file open, unless that is deleted and the pid is the kernel's.
 */
function runsHere(pid: number, runDir: string): boolean {
  if (!["net", "mnt"].every((kind) => isSameFile(`/proc/${pid}/ns/${kind}`, `/proc/self/ns/${kind}`))) return false
  if (!existsSync(pidFile(runDir))) return true
  return readdirSync(`/proc/${pid}/fd`).some((fd) => isSameFile(`/proc/${pid}/fd/${fd}`, pidFile(runDir)))
}

/**
 * Whether two absolute paths name the same file. Paths that do not exist match if they have the same name in the same
 * directory.
 */
function isSameFile(a: string, b: string): boolean {
  if (a === b) return true
  const [first, second] = [a, b].map((path) => tryOr(null, () => statSync(path)))
  if (first || second) return first?.dev === second?.dev && first?.ino === second?.ino
  return basename(a) === basename(b) && isSameFile(dirname(a), dirname(b))
}
