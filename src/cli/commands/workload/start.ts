import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { nodeOption, WORKLOAD_NAMES } from "../../node-option.ts"
import { GRACE_OPTION, givenGraceMs } from "./stop.ts"

export const start = defineCommand({
  path: ["start"],
  task: "Workloads on this node",
  summary: "Start the command of exited workloads again",
  details:
    "A workload keeps its settings and its log, and gets its former addresses unless another has taken them. One that runs stays as it is.",
  examples: [
    { what: "One", line: "ovl start web" },
    { what: "On another node", line: "ovl start --node host-2 web" },
  ],
  arguments: WORKLOAD_NAMES,
  options: nodeOption("start"),
  async run(context) {
    const client = await context.client()
    const { node } = context.options
    const act = async (name: string) => (await client.startWorkload(name, { node })).problems
    return forEachName(context, context.arguments.names, act)
  },
})

export const restart = defineCommand({
  path: ["restart"],
  task: "Workloads on this node",
  summary: "Stop workloads and start their command again",
  details: "A workload gets a new network namespace, and keeps its settings, addresses and log.",
  examples: [
    { what: "One", line: "ovl restart web" },
    { what: "On another node, without a grace period", line: "ovl restart --grace 0s --node host-2 web" },
  ],
  arguments: WORKLOAD_NAMES,
  options: { grace: GRACE_OPTION, ...nodeOption("restart") },
  async run(context) {
    const client = await context.client()
    const { node } = context.options
    const graceMs = givenGraceMs(context)
    const act = async (name: string) => (await client.restartWorkload(name, { graceMs, node })).problems
    return forEachName(context, context.arguments.names, act)
  },
})
