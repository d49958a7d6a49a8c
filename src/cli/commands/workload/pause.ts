import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { nodeOption, WORKLOAD_NAMES } from "../../node-option.ts"

export const pause = defineCommand({
  path: ["pause"],
  task: "Workloads on this node",
  summary: "Suspend all processes of workloads",
  details:
    "The processes get SIGSTOP. The kernel still answers pings and accepts connections. Services prefer their other members.",
  examples: [
    { what: "One", line: "ovl pause db" },
    { what: "On another node", line: "ovl pause --node host-2 db" },
  ],
  arguments: WORKLOAD_NAMES,
  options: nodeOption("pause"),
  async run(context) {
    const client = await context.client()
    const { node } = context.options
    return forEachName(context, context.arguments.names, (name) => client.pauseWorkload(name, { node }))
  },
})

export const unpause = defineCommand({
  path: ["unpause"],
  task: "Workloads on this node",
  summary: "Continue the processes of paused workloads",
  examples: [
    { what: "One", line: "ovl unpause db" },
    { what: "On another node", line: "ovl unpause --node host-2 db" },
  ],
  arguments: WORKLOAD_NAMES,
  options: nodeOption("unpause"),
  async run(context) {
    const client = await context.client()
    const { node } = context.options
    return forEachName(context, context.arguments.names, (name) => client.unpauseWorkload(name, { node }))
  },
})
