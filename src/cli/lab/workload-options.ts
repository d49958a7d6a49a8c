/** Shared by the commands on a lab's workloads and hosts. */
import type { LabPaths } from "../../lab/paths.ts"
import type { WorkloadControl } from "../../lab/workload/control.ts"
import { NO_CONFIG_KEY } from "../option.ts"
import { variableOfLab } from "./fault-options.ts"

export const LAB_WORKLOADS = {
  names: { name: "WORKLOAD", description: "A workload on any node of the lab", takes: "many", format: "lab workload" },
} as const

export function noWaitOption(command: string) {
  const variable = variableOfLab(command, "no wait")
  const description = "Wait for a workload's `ready` only if another one starts after it"
  return { "no-wait": { kind: "flag", config: NO_CONFIG_KEY, variable, description } } as const
}

/** Returns the paths of the lab that `--name` means. It throws the errors of `resolveLabName`. */
export async function pathsOfLab(name: string | undefined): Promise<LabPaths> {
  const { resolveLabName } = await import("../../lab/list.ts")
  const { LabPaths } = await import("../../lab/paths.ts")
  return new LabPaths(resolveLabName(name))
}

export async function controlOf(name: string | undefined): Promise<WorkloadControl> {
  const { WorkloadControl } = await import("../../lab/workload/control.ts")
  return new WorkloadControl(await pathsOfLab(name))
}
