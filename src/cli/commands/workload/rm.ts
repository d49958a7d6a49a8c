import { defineCommand } from "../../command.ts"
import { forEachName, NAMES_AT_ONCE_MAX } from "../../for-each-name.ts"
import { nodeOption, WORKLOAD_NAMES } from "../../node-option.ts"

export const rm = defineCommand({
  path: ["rm"],
  task: "Workloads on this node",
  summary: "Remove workloads, their endpoints and their logs",
  details: "A running workload is refused, unless --force kills it.",
  examples: [
    { what: "An exited workload", line: "ovl rm web" },
    { what: "All workloads, running ones too", line: "ovl rm --force $(ovl ps -q)" },
  ],
  arguments: WORKLOAD_NAMES,
  options: { force: { kind: "flag", short: "f", description: "Kill a running workload first" }, ...nodeOption("rm") },
  async run(context) {
    const client = await context.client()
    const { force, node } = context.options
    const remove = (name: string) => client.removeWorkload(name, { force, node })
    return forEachName(context, context.arguments.names, remove, NAMES_AT_ONCE_MAX)
  },
})
