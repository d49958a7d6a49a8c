/** The words for the broken hop of a trace, for all commands that report one. */
import type { TraceHop } from "./trace.ts"

export function hopText({ at, node, detail }: TraceHop): string {
  return `at ${at} on ${node}: ${detail}`
}

/** The hint, with the node to run it on. The commands of a lab run on the machine, and a rule is added on any node. */
export function remedyOf({ node, code, hint }: TraceHop): string | undefined {
  if (hint === null) return undefined
  return code === "lab_fault" || code === "rule_missing" ? hint : `on ${node}: ${hint}`
}
