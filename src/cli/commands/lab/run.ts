import { defineCommand } from "../../command.ts"
import { variableOfLab } from "../../lab/fault-options.ts"
import { NO_CONFIG_KEY } from "../../option.ts"

export const labRun = defineCommand({
  path: ["lab", "run"],
  task: "Labs on this machine",
  summary: "Start a lab, run a command such as a test suite in it, and remove the lab",
  details:
    "Exits with the command's exit status. The command has the caller's directory, variables and user, also under sudo. In the command, lab commands without --name mean this lab. Each run has a lab of its own, which is also removed when the command or ovl is killed.",
  isStream: true,
  examples: [
    { what: "Tests with the network and names of a workload", line: "ovl lab run lab.yaml --in client -- pytest" },
    { what: "Verify a lab and leave nothing behind", line: "ovl lab run lab.yaml -- ovl lab verify" },
  ],
  arguments: {
    file: {
      name: "FILE",
      description: "A lab as YAML, or - for standard input (default: the red/green lab)",
      optional: true,
    },
    command: { name: "CMD", description: "The command and its arguments, after --", takes: "command", bytes: true },
  },
  options: {
    in: {
      kind: "text",
      value: "WORKLOAD",
      once: true,
      config: NO_CONFIG_KEY,
      variable: variableOfLab("run", "in"),
      description: "Give the command this workload's network and names (default: it stays outside the lab's networks)",
    },
  },
  async run(context) {
    await context.enterUserLabs()
    const { file, command } = context.arguments
    const { runLab } = await import("../../lab/run-lab.ts")
    return runLab(context, { file, workload: context.options.in, argv: command })
  },
})
