/** Finds what a lab's workloads still lack: commands of `exec`, routes, sysctls, and the start of `command`. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { withoutControls } from "../../base/excerpt.ts"
import { shellWord } from "../../base/shell-word.ts"
import type { Client } from "../../client/client.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { NO_NAMESPACE } from "../../linux/namespaces.ts"
import { HOLD_SCRIPT } from "../../model/lab-start.ts"
import { tenantOf } from "../../model/tenant.ts"
import type { WorkloadView } from "../../model/workload.ts"
import { clientOf, pathInsideHost } from "../host/daemon.ts"
import type { LabPaths } from "../paths.ts"
import { namespaceOf, ownName } from "../tenants.ts"
import { hasCommand, type LabWorkload } from "../topology.ts"
import { LAB_LOG_PREFIX } from "../workload/kept-logs.ts"
import { missingSettings } from "./settings.ts"
import { workloadsInLab } from "./observe.ts"
import { needsPreparation, type StartupStep } from "./steps.ts"

/** Lines of a failed command's output in a message. */
const SHOWN_LINES_MAX = 5
const SHOWN_LINE_MAX_CHARS = 300
const SHOWN_COMMAND_MAX_CHARS = 120
const ROUTER_ADVICE = ", which ends the router: run it in the foreground, as `bird -f`, or move it to `exec`"

export interface ObservedWorkload {
  workload: LabWorkload
  view: WorkloadView
  client: Client
  /** Path of its network namespace for this process. */
  netns: string
  /** A line `started PID START-TIME` for each start of a command of `exec`, and `done` for each success. */
  execFile: string
}

/** Leaves out workloads that their node does not list. Errors: lab_node_down. */
export async function observeWorkloads(
  paths: LabPaths,
  workloads: readonly LabWorkload[],
): Promise<ObservedWorkload[]> {
  const ofHost = async (host: string) => {
    const client = clientOf(paths, host)
    return (await workloadsInLab(client)).flatMap((view) => {
      const workload = workloads.find((each) => each.name === view.name && each.host === host)
      const netns = pathInsideHost(paths, host, namespaceOf(view))
      return workload ? [{ workload, view, client, netns, execFile: join(paths.execDir, view.id) }] : []
    })
  }
  const found = await Promise.all([...new Set(workloads.map(({ host }) => host))].map(ofHost))
  return found.flat().sort((a, b) => workloads.indexOf(a.workload) - workloads.indexOf(b.workload))
}

/** The steps that follow `ovl run`. */
export function stepsOfNew(workload: LabWorkload): StartupStep[] {
  const { exec = [], routes = [], ownAddresses = [], command } = workload
  if (!needsPreparation(workload)) return []
  return [
    ...ownAddresses.map((each): StartupStep => ({ do: "workload-address", ...each })),
    ...exec.map((command, at): StartupStep => ({ do: "workload-exec", at, command })),
    ...routes.filter(({ afterExec }) => afterExec).map((route): StartupStep => ({ do: "workload-route", route })),
    ...(command.length === 0 ? [] : [{ do: "workload-continue" } as const]),
  ]
}

/** In the order in which they must run; empty for a workload that has exited. */
export function pendingSteps(observed: ObservedWorkload): StartupStep[] {
  const { workload, view, netns } = observed
  if (view.status === "exited") return []
  const done = execLines(observed).filter((line) => line === "done").length
  return [
    ...stepsOfNew(workload).filter((step) => step.do === "workload-exec" && step.at >= done),
    // The namespace goes when the command ends.
    ...(nullOnErrno(NO_NAMESPACE, () => missingSettings(workload, netns)) ?? []),
    ...(commandLineOf(view)[2] === HOLD_SCRIPT ? [{ do: "workload-continue" } as const] : []),
  ]
}

/** Empty without a process. */
export function commandLineOf({ pid }: WorkloadView): string[] {
  return tryOr([], () => readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(0, -1))
}

export function execLines({ execFile }: ObservedWorkload): string[] {
  return tryOr("", () => readFileSync(execFile, "utf8")).split("\n")
}

/** The command as the file has it, cut to one short line. */
export function commandText(command: readonly string[]): string {
  const isScript = command.length === 3 && command[0] === "sh" && command[1] === "-c"
  const text = isScript ? command[2]!.trim() : command.map(shellWord).join(" ")
  const shown = text.split("\n")[0]!.slice(0, SHOWN_COMMAND_MAX_CHARS)
  return `\`${withoutControls(shown)}${shown === text ? "" : " ..."}\``
}

/** The last lines of the workload's log, fit for a terminal. */
export async function lastLines({ client, view }: ObservedWorkload, more = 0): Promise<string[]> {
  const chunks = await Array.fromAsync(client.of(tenantOf(view)).logs(ownName(view), { tail: SHOWN_LINES_MAX + more }))
  const lines = Buffer.concat(chunks).toString().split("\n")
  return lines.filter((line) => line !== "").map((line) => withoutControls(line.slice(-SHOWN_LINE_MAX_CHARS)))
}

/** For a workload that has exited. A router must keep running. */
export function hasDoneItsJob({ workload, view }: ObservedWorkload): boolean {
  return view.exitCode === 0 && !workload.router
}

/** How the command of a workload has ended, and its output after that of `exec`. */
export async function describeExit(observed: ObservedWorkload): Promise<{ text: string; lines: string[] }> {
  const { workload, view } = observed
  const lines = await lastLines(observed)
  // Without a command, only its preparation can fail.
  const hasFailed = hasCommand(workload) || lines.at(-1)?.startsWith("ovl: ")
  if (!hasFailed || view.exitCode === null) return { text: "it was stopped", lines: [] }
  const what = workload.image ? `image ${workload.image}` : `command ${commandText(workload.command)}`
  const reason = view.reason ? ` (${view.reason})` : ""
  const advice = view.exitCode === 0 && workload.router ? ROUTER_ADVICE : ""
  return {
    text: `${hasCommand(workload) ? what : "it"} exited with status ${view.exitCode}${reason}${advice}`,
    lines: lines.slice(lines.findLastIndex((line) => line.startsWith(LAB_LOG_PREFIX)) + 1),
  }
}

/** Begins the lines that `lab up` writes to a workload's log before and after each command of `exec`. */
export const EXEC_LOG_PREFIX = `${LAB_LOG_PREFIX}exec`
