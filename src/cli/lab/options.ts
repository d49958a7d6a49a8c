/** Shared by the lab commands: the choice of the lab, its file, and the suggested next commands. */
import { dirname, resolve } from "node:path"
import { decodeTextFile } from "../../base/text-file.ts"
import type { FaultView } from "../../lab/faults/fault.ts"
import type { Topology } from "../../lab/topology.ts"
import { type OptionTable, NO_CONFIG_KEY } from "../option.ts"
import { readInput, sourceName } from "../io/read-input.ts"
import type { Context, BaseContext } from "../context.ts"
import type { Io } from "../io/io.ts"

export const LAB_OPTIONS = {
  name: {
    kind: "text",
    value: "LAB",
    config: NO_CONFIG_KEY,
    description: "The lab's name or file, if several are running",
    format: "lab",
  },
} as const satisfies OptionTable

/**
 * Reads a lab's file; `-` is standard input, undefined the built-in lab. `name` overrides the name in the file.
 * Errors: FileError (usage), file_not_found, file_unreadable, input_too_large, text_undecodable.
 */
export async function labOfFile(
  context: BaseContext,
  file: string | undefined,
  name: string | undefined,
): Promise<Topology> {
  const { io } = context
  const { builtInLab, readLabFile } = await import("../../lab/file/read.ts")
  if (file === undefined) return builtInLab(name)
  const bytes = await readLabInput(io, file)
  const { LabPaths } = await import("../../lab/paths.ts")
  // A user who has labs is root in their namespaces, so for any other caller the lab is new.
  const known = (lab: string) => (io.isRoot ? new LabPaths(lab).loadTopology() : null)
  const text = decodeTextFile(sourceName(file), bytes)
  const { thisMachine } = await import("../../lab/workload/this-machine.ts")
  const machine = thisMachine(file === "-" ? "." : dirname(file), io.isRoot)
  const topology = readLabFile(sourceName(file), text, { name, known, machine, warn: (all) => context.warnOf(all) })
  if (!io.isRoot) return topology
  const { foreignAddresses } = await import("../../lab/current-state.ts")
  const foreign = await foreignAddresses(topology.name)
  return foreign.length === 0 ? topology : readLabFile(sourceName(file), text, { name, known, machine, foreign })
}

export async function readLabInput(io: Context["io"], file: string): Promise<Uint8Array> {
  const { LAB_FILE_MAX_BYTES } = await import("../../lab/limits.ts")
  try {
    return readInput(io, file, LAB_FILE_MAX_BYTES, "a lab's file")
  } catch (error) {
    throw (await import("./samples.ts")).withSampleHint(error, file, io)
  }
}

/**
 * Records the path of the lab's file, so that the lab's name can stand for the file. A pipe, such as that of `<(...)`,
 * is not recorded, because it cannot be read again.
 */
export async function recordFile(io: Io, lab: string, file: string | undefined): Promise<void> {
  const { LabPaths } = await import("../../lab/paths.ts")
  const path = file === undefined || file === "-" ? null : resolve(io.cwd(), file)
  new LabPaths(lab).saveFilePath(path !== null && /^\/(dev|proc)\/(?!shm\/)/.test(path) ? null : path)
}

/** Suggested commands for a running lab, without those whose tool is not installed. `program` is how ovl is called here. */
export async function tryNext(topology: Topology, program: string, verified: boolean): Promise<string[]> {
  const { suggestedCommands } = await import("../../lab/suggestions.ts")
  const { isUserLab } = await import("../../lab/user/keeper-record.ts")
  const lines = suggestedCommands(topology, isUserLab())
    .filter((line) => !(verified && line.startsWith("ovl lab verify")))
    .filter((line) => isInstalled(/ -- (\S+)/.exec(line)?.[1] ?? "ovl"))
    .map((line) => `  ${program}${line.slice("ovl".length)}`)
  return ["Try next:", ...lines]
}

/**
 * Prints the lab's faults that its file does not show: those that are not in force, have a time limit, or were set by a
 * command.
 */
export async function noticeFaults(context: BaseContext, faults: readonly FaultView[]): Promise<void> {
  const { faultText, faultViewText } = await import("../../lab/faults/fault.ts")
  for (const fault of faults) {
    if (!fault.inForce) context.warn(faultViewText(fault))
    else if (fault.remainingMs !== undefined) context.notice(faultViewText(fault))
    else if (fault.source === "command") context.notice(`${faultText(fault)}: stays until \`ovl lab heal\``)
  }
}

/** Ends the output with the address of the lab's page. No port is opened where the address would not be shown. */
export async function noticePage(context: BaseContext, lab: string): Promise<void> {
  if (context.settings.quiet || context.settings.json) return
  const { lessonNotice } = await import("./page.ts")
  context.makePrivate("stderr")
  context.notice(...(await lessonNotice(lab, context.io.programName())).split("\n"))
}

function isInstalled(tool: string): boolean {
  return tool === "ovl" || Bun.which(tool) !== null
}
