import { defineCommand } from "../../command.ts"
import { requireRoot, requireTerminal } from "../../preconditions.ts"

export const exec = defineCommand({
  path: ["exec"],
  task: "Workloads on this node",
  summary: "Run a command in a workload's namespaces",
  details: "Exits with the command's exit status. Options after the command's first word belong to the command.",
  isStream: true,
  examples: [
    { what: "Ping another workload once", line: "ovl exec namespace_03 ping -c1 namespace_01" },
    { what: "An interactive shell", line: "ovl exec -it namespace_01 bash" },
  ],
  arguments: {
    name: { name: "NAME", description: "A workload of this node", format: "workload" },
    command: { name: "CMD", description: "The command and its arguments", takes: "command", bytes: true },
  },
  options: {
    interactive: { kind: "flag", short: "i", description: "Pass standard input to the command" },
    tty: { kind: "flag", short: "t", description: "Require a terminal; the command uses the caller's" },
  },
  async run(context) {
    const { interactive, tty } = context.options
    requireTerminal(context.io, "exec", tty)
    requireRoot(context.io, "exec", "to enter a namespace")
    const enter = await (await context.client()).enter(context.arguments.name)
    const { execIn } = await import("../../../agent/workload/enter.ts")
    return execIn(enter, context.arguments.command, { interactive, tty })
  },
})
