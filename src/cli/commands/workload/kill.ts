import { SIGNAL_NAMES } from "../../../model/workloads/signals.ts"
import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { nodeOption, WORKLOAD_NAMES } from "../../node-option.ts"
import { NO_CONFIG_KEY } from "../../option.ts"

export const SIGNAL_OPTION = {
  kind: "text",
  short: "s",
  value: "SIGNAL",
  format: "signal",
  suggests: SIGNAL_NAMES,
  default: "KILL",
  config: NO_CONFIG_KEY,
  variable: "OVL_KILL_SIGNAL",
  description: "A name such as HUP or SIGHUP, or a number",
} as const

export const kill = defineCommand({
  path: ["kill"],
  task: "Workloads on this node",
  summary: "Kill workloads, or send a signal to their command",
  details:
    "With KILL, it returns when the workload has ended; with another signal, at once. After KILL and the workload's stop signal, by default TERM, the restart policy does not start the command again.",
  examples: [
    { what: "End a workload at once", line: "ovl kill web" },
    { what: "Have one on another node reload its configuration", line: "ovl kill -s HUP --node host-2 web" },
  ],
  arguments: WORKLOAD_NAMES,
  options: {
    signal: SIGNAL_OPTION,
    ...nodeOption("kill"),
  },
  async run(context) {
    const client = await context.client()
    const { signal, node } = context.options
    return forEachName(context, context.arguments.names, (name) => client.killWorkload(name, { signal, node }))
  },
})
