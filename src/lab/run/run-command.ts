/** Runs the command of `ovl lab run` in a lab that is up. */
import { readFileSync, rmSync } from "node:fs"
import { isatty } from "node:tty"
import { exitStatusOf, spawnInForeground } from "../../linux/process/foreground.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { EnterSpec, WorkloadUser } from "../../model/workloads/workload.ts"
import { clientOf, pathInsideHost } from "../host/daemon.ts"
import { type LabPaths, saveJson } from "../paths.ts"
import { ownName } from "../tenants.ts"
import type { LabWorkload } from "../topology.ts"
import { STANDARD_DESCRIPTORS } from "./delegation-client.ts"
import { serveDelegation } from "./delegation-server.ts"
import { createRunNamespace, networkOutsideLab, spawnInRun } from "./run-processes.ts"
import { RUN_LAB_VARIABLE, RUN_SOCKET_VARIABLE } from "../../base/lab-run-variables.ts"

/** A command, and what it inherits from the caller of `lab run`. */
export interface CallersCommand {
  argv: readonly [string, ...string[]]
  env: Record<string, string>
  umask: number
  /** The user to switch to; absent if the command has the user of this process. */
  user?: WorkloadUser
}

/** The workload of `--in`. The paths of `enter` are those of the workload's host. */
export interface EnteredWorkload {
  host: string
  enter: EnterSpec
}

/** The input of `ovl __lab-command LAB`. */
export interface CommandTask extends CallersCommand {
  workload?: EnteredWorkload
}

/** Asks the workload's node how to enter it. Errors: workload_exited, lab_node_down. */
export async function entryOf(paths: LabPaths, workload: LabWorkload): Promise<EnteredWorkload> {
  const { host } = workload
  return { host, enter: await clientOf(paths, host).of(tenantOf(workload)).enter(ownName(workload)) }
}

/** Runs the command on this terminal, serves its lab commands meanwhile, and resolves to its exit status. */
export async function runCommand(paths: LabPaths, task: CommandTask): Promise<number> {
  const { workload, user } = task
  createRunNamespace(paths)
  const netns = workload ? pathInsideHost(paths, workload.host, workload.enter.netns) : networkOutsideLab()
  using server = serveDelegation(paths, netns, user?.uid ?? 0)
  const env = { ...task.env, [RUN_LAB_VARIABLE]: paths.lab, [RUN_SOCKET_VARIABLE]: server.socket }
  saveJson(paths.commandTaskFile, { ...task, env })
  const argv = selfCommand(["__lab-command", paths.lab])
  const signals = STANDARD_DESCRIPTORS.some(isatty) ? "terminal" : "own group"
  const spawn = () => spawnInForeground(argv, { env: {}, stdin: "inherit", signals })
  const child = spawnInRun(paths, () => withNamespace(netns, spawn))
  await child.exited
  return exitStatusOf(child)
}

/** Reads the task and deletes its file, because the caller's variables may hold secrets. */
export function takeCommandTask({ commandTaskFile }: LabPaths): CommandTask {
  const task = JSON.parse(readFileSync(commandTaskFile, "utf8")) as CommandTask
  rmSync(commandTaskFile)
  return task
}
