import { defineCommand } from "../../command.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { noWaitOption, pathsOfLab } from "../../lab/workload-options.ts"
import { progressOf } from "../../render/progress.ts"

const ARGUMENTS = {
  hosts: {
    name: "HOST",
    description: "A node or another host of the lab, or a site for its router",
    takes: "many",
    format: "host",
  },
} as const

export const labPowerOff = defineCommand({
  path: ["lab", "power", "off"],
  task: "Labs on this machine",
  summary: "Cut the power of hosts of a lab",
  details:
    "The host's daemon and workloads end at once, and their peers get no reset. Its kernel state and its /run are lost. The node's data and the `files` of its workloads stay.",
  examples: [
    { what: "One node", line: "ovl lab power off swarm-02" },
    { what: "Two at once", line: "ovl lab power off n2 n3" },
  ],
  arguments: ARGUMENTS,
  options: LAB_OPTIONS,
  async run(context) {
    const { hosts } = context.arguments
    const paths = await pathsOfLab(context.options.name)
    const { powerOff } = await import("../../../lab/power.ts")
    await powerOff(paths, hosts)
    context.writeOutcome({ lab: paths.lab, hosts, power: "off" }, `lab ${paths.lab}: ${hosts.join(", ")}: powered off`)
  },
})

export const labPowerOn = defineCommand({
  path: ["lab", "power", "on"],
  task: "Labs on this machine",
  summary: "Boot hosts of a lab that are powered off",
  details:
    "Starts the host's daemon and the workloads that the lab's file puts there, and waits until they are ready. The lab's faults stay.",
  examples: [
    { what: "One node", line: "ovl lab power on swarm-02" },
    { what: "Without waiting for its workloads", line: "ovl lab power on --no-wait n2" },
  ],
  arguments: ARGUMENTS,
  options: { ...LAB_OPTIONS, ...noWaitOption("power on") },
  async run(context) {
    const { hosts } = context.arguments
    const paths = await pathsOfLab(context.options.name)
    const { powerOn } = await import("../../../lab/power.ts")
    const progress = progressOf(context)
    const waits = !context.options["no-wait"]
    const problems = await progress.track(powerOn(paths, hosts, { waits, progress: progress.step }))
    context.writeOutcome(
      { lab: paths.lab, hosts, power: "on", problems },
      `lab ${paths.lab}: ${hosts.join(", ")}: powered on`,
    )
    context.warnOf(problems)
  },
})
