import { dirname } from "node:path"
import { defineCommand } from "../command.ts"
import { withProgress } from "../render/progress.ts"

export const leave = defineCommand({
  path: ["leave"],
  task: "Nodes",
  summary: "Remove this node from its cluster and stop its daemon",
  details:
    "Stops its workloads as `ovl stop` does, withdraws its endpoints and removes its kernel state. A server transfers leadership first and gives up its vote; refused if the remaining servers would lose quorum. The node's data is deleted, and with a server's store its copy of the authority's key.",
  examples: [
    { what: "Before a host is decommissioned", line: "ovl leave" },
    { what: "Move the host to another cluster", line: "ovl leave && ovl join 192.168.1.61 --token-file token" },
  ],
  async run(context) {
    const { socket, isRemote } = context.settings
    const { socketBehind } = await import("../daemon/chosen-node.ts")
    const runDir = isRemote ? null : dirname(socketBehind(socket))
    const client = await context.client()
    await withProgress(context, client.leave(), "leaving the cluster")
    const { awaitCleanUp } = await import("../daemon/await-cleanup.ts")
    const sleep = (ms: number) => context.sleep(ms)
    if (runDir !== null) await withProgress(context, awaitCleanUp(runDir, sleep), "cleaning up")
    context.writeResult({ left: true }, () => "")
    context.notice(isRemote ? "the node has left its cluster, and is cleaning up" : "this node has left its cluster")
  },
})
