import type { MistakeReport } from "../../model/file/file-error.ts"
import type { LabWorkload } from "../topology.ts"

/** Matches the variables that every workload or its shell has. */
const ALWAYS_SET = /^(PATH|HOME|HOSTNAME|PWD|PPID|IFS|RANDOM|OVL_.*)$/
/** Matches a command that may set variables which the script does not name. */
const SETS_VARIABLES = /(^|[\s;&])(\.|source|eval)\s/

/**
 * Warns of a `${NAME}` that a workload's shell will replace by nothing. Compose would take its value from the caller's
 * environment. A workload with an image is left out, because the image has variables of its own.
 */
export function warnOfUnsetVariables(
  { name, command, exec = [], env, image }: LabWorkload,
  report: MistakeReport,
): void {
  if (image !== undefined) return
  for (const words of [...exec, command]) {
    const [shell, option, script = ""] = words
    if (shell !== "sh" || option !== "-c" || SETS_VARIABLES.test(script)) continue
    const known = new Set([...env.map((pair) => pair.split("=")[0]), ...(script.match(/(?<![\w${])\w+/g) ?? [])])
    const unset = script
      .match(/(?<=\$\{)[A-Z_][A-Z\d_]*(?=\})/g)
      ?.find((each) => !known.has(each) && !ALWAYS_SET.test(each))
    if (unset === undefined) continue
    report.warn(["workloads", name, words === command ? "command" : "exec"], {
      code: "file_variable",
      message: `workloads.${name}.env: the variable ${unset} of a command is not set`,
      hint: "set it there; a workload does not get the variables of your shell",
    })
  }
}
