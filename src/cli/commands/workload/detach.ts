import { defineCommand } from "../../command.ts"
import { forEachName, NAMES_AT_ONCE_MAX } from "../../for-each-name.ts"

export const detach = defineCommand({
  path: ["detach"],
  task: "Workloads on this node",
  summary: "Remove interfaces that `ovl attach` created",
  examples: [
    { what: "By the name that attach printed", line: "ovl detach h1" },
    { what: "Only its interface on one network", line: "ovl detach h1.green" },
  ],
  arguments: {
    names: {
      name: "NAME",
      description: "An endpoint of this node, or a WireGuard client of any node",
      takes: "many",
      format: "endpoint",
    },
  },
  async run(context) {
    const client = await context.client()
    return forEachName(context, context.arguments.names, (name) => client.detach(name), NAMES_AT_ONCE_MAX)
  },
})
