import { defineCommand } from "../../command.ts"
import { forEachName } from "../../for-each-name.ts"
import { variableOfLab } from "../../lab/fault-options.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { controlOf, LAB_WORKLOADS, noWaitOption } from "../../lab/workload-options.ts"
import { SIGNAL_OPTION } from "../workload/kill.ts"

export const labKill = defineCommand({
  path: ["lab", "kill"],
  task: "Labs on this machine",
  summary: "Kill workloads of a lab, or send a signal to their command",
  details: "Does what `ovl kill` does on the workload's node. `ovl lab start` starts the workload again.",
  examples: [
    { what: "Crash two workloads", line: "ovl lab kill e1 e2" },
    { what: "Have one reload its configuration", line: "ovl lab kill -s HUP web" },
  ],
  arguments: LAB_WORKLOADS,
  options: { ...LAB_OPTIONS, signal: { ...SIGNAL_OPTION, variable: variableOfLab("kill", "signal") } },
  async run(context) {
    const control = await controlOf(context.options.name)
    return forEachName(context, context.arguments.names, (name) => control.kill(name, context.options.signal))
  },
})

export const labStart = defineCommand({
  path: ["lab", "start"],
  task: "Labs on this machine",
  summary: "Start exited workloads of a lab again, and wait until they are ready",
  details:
    "A workload keeps its addresses, files, log and faults. The named workloads start together, except that each waits for those of them that its `after` lists. To start a whole lab, use `ovl lab up`.",
  examples: [
    { what: "After `ovl lab kill`", line: "ovl lab start e1 e2" },
    { what: "One that a partition keeps from becoming ready", line: "ovl lab start --no-wait e1" },
  ],
  arguments: LAB_WORKLOADS,
  options: { ...LAB_OPTIONS, ...noWaitOption("start") },
  async run(context) {
    const control = await controlOf(context.options.name)
    const names = [...new Set(context.arguments.names)]
    return forEachName(context, names, (name) => control.start(name, names, !context.options["no-wait"]), names.length)
  },
})

export const labPause = defineCommand({
  path: ["lab", "pause"],
  task: "Labs on this machine",
  summary: "Suspend all processes of workloads of a lab",
  details: "The processes get SIGSTOP. The kernel still answers pings and accepts connections.",
  examples: [
    { what: "One", line: "ovl lab pause e1" },
    { what: "In one of several labs", line: "ovl lab pause --name etcd e1 e2" },
  ],
  arguments: LAB_WORKLOADS,
  options: LAB_OPTIONS,
  async run(context) {
    const control = await controlOf(context.options.name)
    return forEachName(context, context.arguments.names, (name) => control.pause(name))
  },
})

export const labUnpause = defineCommand({
  path: ["lab", "unpause"],
  task: "Labs on this machine",
  summary: "Continue the processes of paused workloads of a lab",
  examples: [
    { what: "One", line: "ovl lab unpause e1" },
    { what: "In one of several labs", line: "ovl lab unpause --name etcd e1 e2" },
  ],
  arguments: LAB_WORKLOADS,
  options: LAB_OPTIONS,
  async run(context) {
    const control = await controlOf(context.options.name)
    return forEachName(context, context.arguments.names, (name) => control.unpause(name))
  },
})
