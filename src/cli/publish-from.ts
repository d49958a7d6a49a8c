/** The option `--publish-from` of the commands that publish ports. */
import type { BaseContext } from "./context.ts"
import type { Option } from "./option.ts"

/** `command` is the command's part of the variable's name, such as `SERVICE_CREATE`. */
export function publishFromOption(command: string) {
  return {
    kind: "list",
    value: "CIDR",
    format: "source",
    variable: `OVL_${command}_PUBLISH_FROM`,
    description: "Admit only these clients, and the host itself, to the published ports (default: any)",
  } as const satisfies Option
}

/**
 * Returns the sources of a new workload or service. A value from the environment or the configuration file is a default
 * for commands that publish a port. Errors: subnet_invalid, options_conflict (usage).
 */
export async function publishFromOf({
  options,
  origins,
}: BaseContext & { options: Record<"publish" | "publish-from", string[]> }): Promise<string[] | undefined> {
  if (options["publish-from"].length === 0) return undefined
  const { ANY_SOURCE, parseSources, sourcesWithoutPorts } = await import("../model/ports/sources.ts")
  const sources = parseSources(options["publish-from"])
  if (options.publish.length > 0) return sources ?? [ANY_SOURCE]
  if (sources && origins["publish-from"] === "line") throw sourcesWithoutPorts()
  return undefined
}
