/** Starts the supervisor of a detached workload. */
import { closeSync, openSync } from "node:fs"
import { OvlError } from "../../base/errors.ts"
import type { EnterSpec } from "../../model/workload.ts"
import { writeFileAtomic } from "../host/atomic-files.ts"
import type { EnterTask, StartFailure } from "./enter.ts"
import { identifyProcess } from "./create-record.ts"
import { deleteCommandFiles, WorkloadPaths, type WorkloadRecord } from "./record.ts"
import { selfCommand } from "../../linux/self-command.ts"

/** Input of the supervisor, `start.json` in the workload's folder. */
export interface SupervisorTask extends EnterTask {
  log: string
  socket: string
  /** Left out: `no`. */
  restart?: string
  /** Restarts so far. */
  restartCount?: number
  /** The command has run before: if it cannot be started, its restart policy applies. */
  restored?: boolean
}

/** What the supervisor prints when the command has started, or could not be. */
export type SupervisorStart = { pid: number; startTime: number } | { failure: StartFailure }

/**
 * Starts the supervisor in its own session without any descriptor of the caller. Resolves with both processes.
 * Errors: command_not_found (not_found), command_not_executable, supervisor_failed.
 */
export async function startSupervisor(
  runDir: string,
  record: WorkloadRecord,
  enter: EnterSpec,
  { restored }: { restored: boolean },
): Promise<Required<Pick<WorkloadRecord, "process" | "supervisor">>> {
  const paths = new WorkloadPaths(runDir, record.name)
  const task: SupervisorTask = {
    enter,
    command: record.command,
    cwd: record.cwd,
    log: paths.log,
    socket: `${runDir}/ovl.sock`,
    restart: record.restart,
    restartCount: record.restartCount,
    restored,
  }
  deleteCommandFiles(runDir, record.name)
  writeFileAtomic(`${paths.dir}/start.json`, JSON.stringify(task), 0o600)
  const [file = "", ...args] = selfCommand(["__supervise", paths.dir])
  // The supervisor's own errors go to the workload's log.
  const log = openSync(paths.log, "a", 0o600)
  const child = process.getBuiltinModule("node:child_process").spawn(file, args, {
    detached: true,
    stdio: ["ignore", "pipe", log],
    cwd: "/",
    env: { ...process.env, ...record.callerEnv },
  })
  closeSync(log)
  child.unref()
  const lines = process.getBuiltinModule("node:readline").createInterface({ input: child.stdout! })
  const first = await new Promise<string | null>((resolve) => {
    lines.once("line", resolve)
    lines.once("close", () => resolve(null))
    child.once("error", () => resolve(null))
  })
  lines.close()
  child.stdout?.destroy()
  if (first === null)
    throw new OvlError("supervisor_failed", `cannot run ${record.name}: the supervisor did not start the command`, {
      hint: `see ${paths.log}`,
    })
  const start = JSON.parse(first) as SupervisorStart
  if ("failure" in start) throw notStarted(record.name, start.failure)
  return { process: start, supervisor: identifyProcess(child.pid ?? 0) }
}

function notStarted(workload: string, { message, status }: StartFailure): OvlError {
  const isMissing = status === 127
  return new OvlError(
    isMissing ? "command_not_found" : "command_not_executable",
    `cannot run ${workload}: ${message} (exit status ${status})`,
    {
      kind: isMissing ? "not_found" : "failed",
      hint: isMissing
        ? "use the full path of a program on this host, or set PATH with -e"
        : "check the type and the permissions of the file",
    },
  )
}
