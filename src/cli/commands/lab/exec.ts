import { defineCommand } from "../../command.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"

export const labExec = defineCommand({
  path: ["lab", "exec"],
  task: "Labs on this machine",
  summary: "Run a command on a host or in a workload of a lab",
  details:
    "Exits with the command's exit status. On the lab host, `ovl` uses that host's daemon. Options after the command's first word belong to the command.",
  isStream: true,
  examples: [
    { what: "Ping across hosts", line: "ovl lab exec namespace_03 -- ping -c1 namespace_01" },
    { what: "Show the VXLAN packets between the hosts", line: "ovl lab exec swarm-01 ovl capture red --outer" },
  ],
  arguments: {
    host: {
      name: "HOST",
      description: "A node or another host of the lab, a site for its router, the outside host, or a workload",
      format: "host",
    },
    command: { name: "CMD", description: "The command and its arguments", takes: "command", bytes: true },
  },
  options: LAB_OPTIONS,
  async run(context) {
    const { name } = context.options
    const { execInLab } = await import("../../../lab/host/exec.ts")
    const { resolveLabName } = await import("../../../lab/list.ts")
    return execInLab(resolveLabName(name), context.arguments.host, context.arguments.command)
  },
})
