import { type Command, defineCommand } from "../../command.ts"
import { LAB_OPTIONS, requireRootForLab } from "../../lab/options.ts"

export const labLinkDown = linkCommand("down", {
  summary: "Cut the link between two nodes or two workloads of a lab",
  details:
    "Drops all packets between A and B, in both directions; their interfaces stay up. With `underlay` as B, the interface of A goes down. `ovl lab up` and `ovl lab heal` set all links to the state in the lab's file.",
  examples: [
    { what: "Between two nodes", line: "ovl lab link down swarm-01 swarm-02" },
    { what: "Disconnect a node from the underlay", line: "ovl lab link down swarm-02 underlay" },
  ],
})

export const labLinkUp = linkCommand("up", {
  summary: "Restore the link between two nodes or two workloads of a lab",
  details: "Has no effect on a link that is not cut. Delay, loss and rate of the link stay.",
  examples: [
    { what: "Between two nodes", line: "ovl lab link up swarm-01 swarm-02" },
    { what: "Reconnect a node to the underlay", line: "ovl lab link up swarm-02 underlay" },
  ],
})

function linkCommand(state: "up" | "down", words: Pick<Command, "summary" | "details" | "examples">): Command {
  return defineCommand({
    path: ["lab", "link", state],
    task: "Labs on this machine",
    ...words,
    arguments: {
      a: { name: "A", description: "A node, the host outside the cluster, or a workload", format: "host" },
      b: { name: "B", description: "Another node or workload, or underlay", format: "host" },
    },
    options: LAB_OPTIONS,
    async run(context) {
      const { a, b } = context.arguments
      requireRootForLab(context.io, `link ${state}`)
      const { setFault, setLinkUp } = await import("../../../lab/faults/commands.ts")
      const { resolveLabName } = await import("../../../lab/list.ts")
      const lab = resolveLabName(context.options.name)
      if (state === "up") setLinkUp(lab, a, b)
      else for (const warning of setFault(lab, { kind: "down", groups: [[a], [b]] }).warnings) context.warn(warning)
      if (context.settings.json) context.writeJson({ lab, between: [a, b], state })
      else context.notice(`lab ${lab}: ${a} and ${b}: ${state}`)
    },
  })
}
