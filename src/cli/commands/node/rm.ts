import { defineCommand } from "../../command.ts"
import { DRY_RUN_OPTION } from "../../ended-objects.ts"
import { removeNodes } from "../../removed-nodes.ts"

export const nodeRm = defineCommand({
  path: ["node", "rm"],
  task: "Nodes",
  summary: "Remove failed nodes from the cluster",
  details:
    "Withdraws the node's endpoints, rejects its certificate from then on, and frees its name. A server also loses its vote; refused if the remaining servers would lose quorum, which --dry-run does not check. To remove a running node, use `ovl leave` on it.",
  examples: [
    { what: "A host that has failed permanently", line: "ovl node rm swarm-02" },
    { what: "Two of them", line: "ovl node rm swarm-02 swarm-03" },
    { what: "Show the endpoints that would be lost", line: "ovl node rm swarm-02 --dry-run" },
  ],
  arguments: {
    names: { name: "NAME", description: "A node's name or id", required: true, takes: "many", format: "node" },
  },
  options: { "dry-run": DRY_RUN_OPTION },
  run: (context) => removeNodes(context, "node", context.arguments.names, context.options["dry-run"]),
})
