import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"

export const raftTransfer = defineCommand({
  path: ["raft", "transfer"],
  task: "Nodes",
  summary: "Transfer leadership to another server",
  details:
    "Without NODE, to the server with the most complete log. Prints the new leader's name. Writes pause briefly and none is lost. Use it before you restart the leader's host.",
  examples: [
    { what: "To the most up-to-date server", line: "ovl raft transfer" },
    { what: "To a chosen server", line: "ovl raft transfer host-2" },
  ],
  arguments: {
    name: { name: "NODE", description: "A server's name or id", optional: true, format: "node" },
  },
  async run(context) {
    const client = await context.client()
    const transfer = client.transferLeader(context.arguments.name)
    const answer = await withProgress(context, transfer, "transferring leadership")
    context.writeResult(answer, () => `${answer.leader}\n`)
  },
})
