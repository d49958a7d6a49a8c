/** The course of `ovl lab run`: starts a lab, runs the command, and removes the lab. */
import { constants } from "node:os"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { refuseOnLabHost } from "../../lab/lock.ts"
import { LabPaths } from "../../lab/paths.ts"
import { Watchdog } from "../../lab/run/removal.ts"
import { entryOf, runCommand } from "../../lab/run/run-command.ts"
import { claimLab } from "../../lab/run/run-record.ts"
import type { LabWorkload, Topology } from "../../lab/topology.ts"
import { labUp } from "../../lab/up.ts"
import { programOf } from "../../linux/process/descriptors.ts"
import { ignoresHangup, SIGKILL, watchExit } from "../../linux/process/process.ts"
import type { BaseContext } from "../context.ts"
import { progressOf } from "../render/progress.ts"
import { callersCommand } from "./caller.ts"
import { labOfFile, recordFile } from "./options.ts"
import type { Problem } from "../../model/problem.ts"

export interface RunRequest {
  file: string | undefined
  /** The name that `--in` has. */
  workload: string | undefined
  argv: readonly string[]
}

/** Resolves to the command's exit status. If the start fails or is interrupted, this process ends with the lab. */
export async function runLab(context: BaseContext, request: RunRequest): Promise<number> {
  refuseOnLabHost()
  const paths = new LabPaths(`run-${crypto.randomUUID().slice(0, 8)}`)
  const topology = await labOfFile(context, request.file, paths.lab)
  const entered = request.workload === undefined ? undefined : workloadOf(topology, request.workload)
  const command = callersCommand(request.argv, context.io.env as Record<string, string>)
  const watchdog = new Watchdog(paths.lab)
  const stopAborting = abortOnSignals(context, watchdog)
  // sudo cannot pass SIGKILL on, and its caller may not signal this process.
  if (programOf(process.ppid) === "sudo") watchExit(process.ppid, () => watchdog.abort(128 + SIGKILL))
  let status: number
  try {
    claimLab(paths, entered?.name)
    await startLab(context, topology)
    await recordFile(context.io, paths.lab, request.file)
    const running = runCommand(paths, { ...command, workload: entered && (await entryOf(paths, entered)) })
    stopAborting()
    status = await running
  } catch (thrown) {
    context.reportError(withoutHintAt(paths.lab, thrown))
    return watchdog.abort(asOvlError(thrown).exitStatus)
  }
  await watchdog.removeLab().catch((thrown) => {
    context.reportError(thrown)
    status ||= asOvlError(thrown).exitStatus
  })
  return status
}

function workloadOf({ workloads }: Topology, name: string): LabWorkload {
  const workload = workloads.find((each) => each.name === name)
  if (workload) return workload
  throw new OvlError("workload_not_found", `lab run: the lab has no workload ${name}`, {
    hint: `its workloads: ${workloads.map((each) => each.name).join(", ") || "none"}`,
  })
}

/** Has a signal abort the start, until the returned function is called. */
function abortOnSignals({ io }: BaseContext, watchdog: Watchdog): () => void {
  const signals: NodeJS.Signals[] = ["SIGINT", "SIGTERM"]
  if (!ignoresHangup()) signals.push("SIGHUP")
  const abort = (signal: NodeJS.Signals) => {
    // The terminal's ^C follows an unfinished line of progress.
    if (signal === "SIGINT" && io.stderrIsTerminal) io.stderr("\n")
    watchdog.abort(128 + constants.signals[signal])
  }
  for (const signal of signals) process.on(signal, abort)
  return () => {
    for (const signal of signals) process.off(signal, abort)
  }
}

async function startLab(context: BaseContext, topology: Topology): Promise<void> {
  const progress = progressOf(context)
  const warnings: Problem[] = []
  const collect = (found: readonly Problem[]) => warnings.push(...found)
  await progress.track(labUp(topology, { step: progress.step, widens: collect, started: collect }))
  context.warnOf(warnings)
}

/** Replaces a hint that refers to the lab, which is about to be removed. */
function withoutHintAt(lab: string, thrown: unknown): unknown {
  const error = asOvlError(thrown)
  if (!error.hint.includes(lab) && error.code !== "workload_exited") return thrown
  return error.reworded({ hint: "`ovl lab up` with the same file keeps the lab for inspection" })
}
