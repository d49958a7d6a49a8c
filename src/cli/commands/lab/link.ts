import { defineCommand } from "../../command.ts"
import { durationOption, LINK_ARGUMENTS, networkOption, variableOfLab } from "../../lab/fault-options.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { NO_CONFIG_KEY } from "../../option.ts"

const ARGUMENTS = {
  ...LINK_ARGUMENTS,
  b: { ...LINK_ARGUMENTS.b, description: "Another node or workload, a network of workload A, or underlay" },
} as const

export const labLinkDown = defineCommand({
  path: ["lab", "link", "down"],
  task: "Labs on this machine",
  summary: "Cut the link between two nodes or two workloads of a lab",
  details:
    "Drops all packets between A and B, in both directions; their interfaces keep the carrier. With a network or `underlay` as B, the interface of A loses it. `ovl lab heal` sets all links to the state in the lab's file, and so does `ovl lab up` for those without --duration.",
  examples: [
    { what: "Between two nodes", line: "ovl lab link down swarm-01 swarm-02" },
    { what: "Disconnect a node from the underlay", line: "ovl lab link down swarm-02 underlay" },
    { what: "Unplug the cable between two routers for 30 s", line: "ovl lab link down r1 r2 --carrier --duration 30s" },
  ],
  arguments: ARGUMENTS,
  options: {
    ...LAB_OPTIONS,
    ...networkOption("link down"),
    carrier: {
      kind: "flag",
      config: NO_CONFIG_KEY,
      variable: variableOfLab("link down", "carrier"),
      description: "Both interfaces lose the carrier; for two workloads with a network of their own",
    },
    ...durationOption("link down"),
  },
  async run(context) {
    const { a, b } = context.arguments
    const { network, carrier, duration: durationMs } = context.options
    const { setFault } = await import("../../../lab/faults/commands.ts")
    const { faultText, timeLeftText } = await import("../../../lab/faults/fault.ts")
    const lab = (await import("../../../lab/list.ts")).resolveLabName(context.options.name)
    const noCarrier = carrier || undefined
    const { fault, warnings } = setFault(lab, { kind: "down", groups: [[a], [b]], network, noCarrier, durationMs })
    for (const warning of warnings) context.warn(warning)
    context.writeOutcome(
      { lab, between: [a, b], state: "down", ...fault },
      `lab ${lab}: ${faultText(fault)}${timeLeftText({ remainingMs: durationMs })}`,
    )
  },
})

export const labLinkUp = defineCommand({
  path: ["lab", "link", "up"],
  task: "Labs on this machine",
  summary: "Restore the link between two nodes or two workloads of a lab",
  details: "Has no effect on a link that is not cut. Delay, loss and rate of the link stay.",
  examples: [
    { what: "Between two nodes", line: "ovl lab link up swarm-01 swarm-02" },
    { what: "Reconnect a node to the underlay", line: "ovl lab link up swarm-02 underlay" },
  ],
  arguments: ARGUMENTS,
  options: { ...LAB_OPTIONS, ...networkOption("link up") },
  async run(context) {
    const { a, b } = context.arguments
    const { network } = context.options
    const { setLinkUp } = await import("../../../lab/faults/commands.ts")
    const lab = (await import("../../../lab/list.ts")).resolveLabName(context.options.name)
    const { endingCommand, faultText } = await import("../../../lab/faults/fault.ts")
    const remaining = setLinkUp(lab, a, b, network)
    if (context.settings.json)
      context.writeJson({ lab, between: [a, b], state: "up", network, remainingFaults: remaining })
    else if (remaining.length === 0)
      context.notice(`lab ${lab}: ${a} and ${b}${network === undefined ? "" : ` on ${network}`}: up`)
    for (const fault of remaining)
      context.warn(`another fault still applies: ${faultText(fault)}; \`${endingCommand(lab, fault)}\` ends it`)
  },
})
