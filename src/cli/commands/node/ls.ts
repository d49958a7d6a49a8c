import type { NodeView } from "../../../model/node.ts"
import { defineCommand } from "../../command.ts"
import { type Column, table } from "../../render/text.ts"
import { pathText } from "../../../model/tunnel/path-text.ts"

const COLUMNS: readonly Column<NodeView>[] = [
  { title: "NAME", text: (node) => node.name },
  { title: "ADDRESS", text: (node) => (node.nat ? `${node.address} (NAT)` : node.address) },
  { title: "ROLE", text: roleOf },
  { title: "STATE", text: (node) => node.state },
  { title: "VERSION", text: (node) => node.version },
]

/** The path from this node. */
const TUNNEL_COLUMN: Column<NodeView> = {
  title: "TUNNEL",
  text: ({ tunnel }) => (tunnel ? pathText(tunnel) || "-" : "none"),
}

/** A server that has no vote yet is a learner. */
function roleOf({ role, leader, voter, state }: NodeView): string {
  if (role === "client" || state === "left") return role
  return leader ? "server (leader)" : voter ? "server" : "server (learner)"
}

export const nodeLs = defineCommand({
  path: ["node", "ls"],
  aliases: [["node", "list"]],
  task: "Nodes",
  summary: "List the cluster's nodes",
  examples: [
    { what: "All nodes", line: "ovl node ls" },
    {
      what: "Names of the failed nodes",
      line: "ovl node ls --json | jq -r '.[] | select(.state == \"failed\") | .name'",
    },
  ],
  options: {},
  arguments: {},
  async run(context) {
    const nodes = await (await context.client()).nodes()
    context.writeResult(nodes, () => {
      if (context.settings.quiet) return nodes.map((node) => `${node.name}\n`).join("")
      return table(nodes.some(({ tunnel }) => tunnel) ? [...COLUMNS, TUNNEL_COLUMN] : COLUMNS, nodes)
    })
    return 0
  },
})
