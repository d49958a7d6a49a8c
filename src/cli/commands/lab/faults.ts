import { plural } from "../../../base/name-list.ts"
import type { FaultRequest } from "../../../lab/faults/commands.ts"
import { checkJitter, invalidFault, parseValue, type ValueName } from "../../../lab/faults/values.ts"
import { checkName } from "../../../model/name-rule.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { durationOption, LINK_ARGUMENTS, networkOption } from "../../lab/fault-options.ts"
import { LAB_OPTIONS, noticeFaults } from "../../lab/options.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"

const VALUE = { kind: "text", config: NO_CONFIG_KEY } as const

export const labLinkSet = defineCommand({
  path: ["lab", "link", "set"],
  task: "Labs on this machine",
  summary: "Add delay, loss or a rate limit between two nodes or two workloads",
  details:
    "Each value applies to each direction, and between workloads to every network that they share. With a network as B, it applies between A and each other workload there. Other pairs are not affected. The values replace all earlier ones of the pair, so `--delay 0` removes them. They stay until `ovl lab heal`.",
  examples: [
    { what: "A distant node", line: "ovl lab link set swarm-01 swarm-02 --delay 20ms --jitter 5ms --rate 10mbit" },
    { what: "Lose packets in one direction", line: "ovl lab link set namespace_01 namespace_03 --loss 10% --one-way" },
    {
      what: "One interface of a workload, for a minute",
      line: "ovl lab link set namespace_01 red --delay 50ms --duration 1m",
    },
  ],
  arguments: LINK_ARGUMENTS,
  options: {
    ...LAB_OPTIONS,
    delay: { ...VALUE, value: "DURATION", description: "Delay, up to 60s: 20ms, 0.5s, 500us" },
    jitter: { ...VALUE, value: "DURATION", description: "Vary the delay by up to this time, which reorders frames" },
    loss: { ...VALUE, value: "PERCENT", description: "Frames that are lost at random: 1%, 0.1%" },
    rate: { ...VALUE, value: "RATE", description: "Rate limit, from 64kbit to 30gbit" },
    "one-way": { kind: "flag", config: NO_CONFIG_KEY, description: "Only from A to B; the way back stays as it is" },
    ...networkOption("link set"),
    ...durationOption("link set"),
  },
  async run(context) {
    const { options } = context
    if ([options.delay, options.jitter, options.loss, options.rate].every((text) => text === undefined))
      throw usageError(
        "option_missing",
        "lab link set: --delay, --loss or --rate is required",
        "`--delay 0` removes all three",
      )
    const value = (name: ValueName) => parseValue(name, options[name] ?? "0", `--${name} `)
    const values = {
      delayMs: value("delay"),
      jitterMs: value("jitter"),
      lossPercent: value("loss"),
      rateBits: value("rate"),
    }
    checkJitter(values.delayMs, values.jitterMs)
    const groups = [[context.arguments.a], [context.arguments.b]]
    await setAndReport(context, options.name, {
      kind: "link",
      groups,
      oneWay: options["one-way"],
      ...values,
      network: options.network,
      durationMs: options.duration,
    })
  },
})

export const labPartition = defineCommand({
  path: ["lab", "partition"],
  task: "Labs on this machine",
  summary: "Split the nodes or the workloads of a lab into groups",
  details:
    "No frame passes between the groups, also no broadcast or multicast. Nodes and workloads that are in no group still reach all others. A further partition adds to the earlier ones; all stay until `ovl lab heal`.",
  examples: [
    { what: "One server against two", line: "ovl lab partition s1 s2,s3" },
    { what: "Three groups of workloads", line: "ovl lab partition db1,web1 db2,web2 db3" },
  ],
  arguments: { groups: { name: "GROUP", description: "Names separated by commas; two groups or more", takes: "many" } },
  options: { ...LAB_OPTIONS, ...networkOption("partition"), ...durationOption("partition") },
  async run(context) {
    const groups = context.arguments.groups.map((group) => group.split(",").map((name) => checkName(name, "host")))
    if (groups.length < 2)
      throw invalidFault("lab partition: two groups or more are required", "separate groups by a space: a,b c")
    const { name, network, duration } = context.options
    await setAndReport(context, name, { kind: "partition", groups, network, durationMs: duration })
  },
})

export const labHeal = defineCommand({
  path: ["lab", "heal"],
  task: "Labs on this machine",
  summary: "End all faults that commands have set in a lab",
  details: "Undoes `link set`, `link down`, `link up` and `partition`. The faults of the lab's file stay or come back.",
  examples: [
    { what: "After a partition", line: "ovl lab heal" },
    { what: "In one of several labs", line: "ovl lab heal --name second" },
  ],
  options: LAB_OPTIONS,
  async run(context) {
    const lab = (await import("../../../lab/list.ts")).resolveLabName(context.options.name)
    const { ended, faults } = (await import("../../../lab/faults/commands.ts")).heal(lab)
    const fileNote = faults.length === 0 ? "" : `; its file has ${faults.length}`
    context.writeOutcome({ lab, ended, faults }, `lab ${lab}: ${plural(ended.length, "fault")} ended${fileNote}`)
    await noticeFaults(context, faults)
  },
})

async function setAndReport(context: BaseContext, name: string | undefined, request: FaultRequest): Promise<void> {
  const lab = (await import("../../../lab/list.ts")).resolveLabName(name)
  const { faultText, timeLeftText } = await import("../../../lab/faults/fault.ts")
  const { fault, warnings } = (await import("../../../lab/faults/commands.ts")).setFault(lab, request)
  context.writeOutcome(
    { lab, ...fault },
    `lab ${lab}: ${faultText(fault)}${timeLeftText({ remainingMs: fault.durationMs })}`,
  )
  for (const warning of warnings) context.warn(warning)
}
