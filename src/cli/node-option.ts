import { NO_CONFIG_KEY, type TextOption } from "./option.ts"

/** For a command that acts on a workload. */
export function nodeOption(command: string): { node: TextOption & { default?: undefined } } {
  const variable = `OVL_${command.toUpperCase()}_NODE`
  const description = "The node that has the workload"
  return {
    node: { kind: "text", value: "NODE", format: "node", once: true, config: NO_CONFIG_KEY, variable, description },
  }
}
