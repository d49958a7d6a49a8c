/**
 * `ovl __lab-start LAB NAME COMMAND...`: the first program of a workload that has files, addresses of its own, `exec`,
 * `after` or an image. It prepares the workload at each start, also at one by its restart policy or by `ovl restart`.
 */
import { OvlError } from "../../base/errors.ts"
import { execProgram } from "../../linux/process/exec.ts"
import { OWN_NETWORK } from "../../linux/namespaces.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { HOLD_SCRIPT, START_WORD } from "../../model/workloads/lab-start.ts"
import { applySetting, missingSettings } from "../cluster/settings.ts"
import { IDLE_COMMAND } from "../cluster/steps.ts"
import { LabPaths } from "../paths.ts"
import { hasCommand, isHeldAtStart, type LabWorkload } from "../topology.ts"
import { hasContainer, runContainer } from "./container.ts"
import { mountOwnFiles } from "./own-files.ts"
import { WorkloadDir } from "./workload-dir.ts"

/**
 * Prepares the workload and executes its command. The argument COMMAND exists only for `ovl ps` to show. The promise
 * resolves only for a workload with an image, to the container's exit status.
 */
export async function startWorkload([lab = "", name = "", ...shown]: string[]): Promise<number> {
  const dir = new WorkloadDir(new LabPaths(lab), name)
  const task = dir.loadTask()
  if (task === null) throw new OvlError("lab_incomplete", `${dir.path} is missing`, { hint: "run `ovl lab up` again" })
  const { workload } = task
  const state = isHeldAtStart(workload) ? dir.execState(OWN_NETWORK) : "done"
  if (!hasContainer(task)) mountOwnFiles(dir, workload.files ?? [])
  setMissing(workload, "workload-address")
  const command = hasContainer(task) ? selfCommand([START_WORD, lab, name, ...shown]) : workload.command
  // At the first start the workload waits here for `lab up`, which first sees to its `after` and its `exec`.
  if (state === "pending") become(hasCommand(workload) ? ["sh", "-c", HOLD_SCRIPT, "sh", ...command] : IDLE_COMMAND)
  if (state === "done earlier") {
    repeatExec(workload)
    dir.markExecDone(OWN_NETWORK)
  }
  setMissing(workload, "workload-route")
  if (hasContainer(task)) return runContainer(task, dir)
  return become(hasCommand(workload) ? command : IDLE_COMMAND)
}

function setMissing(workload: LabWorkload, kind: "workload-address" | "workload-route"): void {
  for (const step of missingSettings(workload, OWN_NETWORK)) if (step.do === kind) applySetting(OWN_NETWORK, step)
}

function repeatExec({ exec = [] }: LabWorkload): void {
  for (const [at, command] of exec.entries()) {
    const { success, exitCode } = Bun.spawnSync(command, { stdio: ["ignore", "inherit", "inherit"] })
    if (!success) throw new OvlError("lab_exec_failed", `exec[${at}] exited with status ${exitCode}`)
  }
}

function become(command: readonly string[]): never {
  return execProgram(command as [string, ...string[]], process.env as Record<string, string>)
}
