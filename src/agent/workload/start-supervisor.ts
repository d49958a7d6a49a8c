/** Starts the supervisor of a detached workload. */
import { closeSync, openSync, readFileSync, statSync } from "node:fs"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import { HELPER_MEMORY } from "../../base/runtime-memory.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import type { EnterSpec } from "../../model/workloads/workload.ts"
import { writeFileAtomic } from "../../linux/files/atomic-files.ts"
import type { EnterTask, StartFailure } from "./enter.ts"
import { identifyProcess } from "./create-record.ts"
import { handOver } from "./handover.ts"
import { deleteCommandFiles, WorkloadPaths, type WorkloadRecord } from "./record.ts"
import type { SpareSupervisor } from "./spare-supervisor.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { NO_IMAGES } from "../../model/workloads/workload-options.ts"
import { inheritedUmask } from "../../linux/files/umask.ts"

/** Input of the supervisor, `start.json` in the workload's folder. */
export interface SupervisorTask extends EnterTask {
  log: string
  socket: string
  /** The pid of the daemon that has written the task. */
  daemon: number
  /** The restart policy. The default is `no`. */
  restart?: string
  /** The number of times that the command has been restarted. */
  restartCount?: number
  /** The signal that the command gets when the supervisor gets SIGTERM. The default is SIGTERM. */
  stopSignal?: number
  /** No caller waits for the start: if it fails, the restart policy applies. */
  restored?: boolean
}

/** What the supervisor prints when the command has started, or could not be. */
export type SupervisorStart = { pid: number; startTime: number } | { failure: StartFailure }

/**
 * Takes the spare supervisor or starts one, in its own session and without any descriptor of the caller. Resolves with
 * the processes of the command and of the supervisor. Errors: command_not_found (not_found), command_not_executable,
 * supervisor_failed.
 */
export async function startSupervisor(
  runDir: string,
  record: WorkloadRecord,
  enter: EnterSpec,
  { spare, ...history }: Pick<SupervisorTask, "restored" | "isRestart"> & { spare: SpareSupervisor },
): Promise<Required<Pick<WorkloadRecord, "process" | "supervisor">>> {
  const paths = new WorkloadPaths(runDir, record)
  const task: SupervisorTask = {
    enter,
    command: record.command,
    cwd: record.cwd,
    umask: inheritedUmask(),
    log: paths.log,
    socket: `${runDir}/ovl.sock`,
    daemon: process.pid,
    restart: record.restart,
    restartCount: record.restartCount,
    stopSignal: record.stopSignal,
    ...history,
  }
  deleteCommandFiles(runDir, record)
  writeFileAtomic(`${paths.dir}/start.json`, JSON.stringify(task), 0o600)
  const env = record.callerEnv ?? {}
  const loggedBytes = statSync(paths.log, { throwIfNoEntry: false })?.size ?? 0
  const waiting = spare.take()
  if (waiting) handOver(waiting, paths.dir, env)
  const child = waiting ?? spawnSupervisor(record.name, paths, env)
  child.unref()
  const first = await firstLine(child.stdout)
  // The log is deleted with a workload that did not start, so the error quotes it.
  if (first === null) throw supervisorFailed(record.name, loggedLine(paths.log, loggedBytes))
  const start = JSON.parse(first) as SupervisorStart
  if ("failure" in start) throw notStarted(record.name, start.failure)
  return { process: start, supervisor: identifyProcess(child.pid) }
}

/** Starts a supervisor with its folder as the argument, which the executable of every version accepts. */
function spawnSupervisor(
  workload: string,
  paths: WorkloadPaths,
  env: Record<string, string>,
): Bun.Subprocess<"ignore", "pipe"> {
  // The supervisor's own errors go to the workload's log.
  const log = openSync(paths.log, "a", 0o600)
  try {
    const argv = selfCommand(["__supervise", paths.dir])
    return Bun.spawn(argv, {
      stdio: ["ignore", "pipe", log],
      cwd: "/",
      env: { ...process.env, ...HELPER_MEMORY, ...env },
      detached: true,
    })
  } catch (error) {
    throw supervisorFailed(workload, messageOf(error))
  } finally {
    closeSync(log)
  }
}

/** Reads the first line and closes the stream. Resolves with null if the stream ends before a line end. */
async function firstLine(stream: ReadableStream<Uint8Array>): Promise<string | null> {
  let bytes = Buffer.alloc(0)
  for await (const chunk of stream) {
    bytes = Buffer.concat([bytes, chunk])
    if (bytes.includes("\n")) return bytes.toString("utf8", 0, bytes.indexOf("\n"))
  }
  return null
}

/** Returns the log's line that begins at this offset, or an empty text if there is none. */
function loggedLine(log: string, offset: number): string {
  return tryOr("", () =>
    readFileSync(log)
      .toString("utf8", offset)
      .split("\n", 1)[0]!
      .replace(/^ovl: /, ""),
  )
}

function supervisorFailed(workload: string, why: string): OvlError {
  const message = `cannot run ${workload}: the supervisor did not start the command${why && `: ${why}`}`
  return new OvlError("supervisor_failed", message, {
    hint: `check the host's free memory and its limit of processes; if ovl was moved, ${daemonAction("restart")}`,
  })
}

export function notStarted(workload: string, { message, status }: StartFailure): OvlError {
  const isMissing = status === 127
  return new OvlError(
    isMissing ? "command_not_found" : "command_not_executable",
    `cannot run ${workload}: ${message} (exit status ${status})`,
    {
      kind: isMissing ? "not_found" : "failed",
      hint: isMissing
        ? `use the full path of the program, or set PATH with -e; ${NO_IMAGES}`
        : "check the type and the permissions of the file",
    },
  )
}
