import { dirname } from "node:path"
import { listOf } from "../../base/name-list.ts"
import type { Client } from "../../client/client.ts"
import { ROUTE_PROGRAM, WIREGUARD_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { ALL_TENANTS } from "../../model/name-rule.ts"
import { localName } from "../../model/workloads/workload-name.ts"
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
    // A failed listing does not stop the command, which reports its own error.
    const cutOff = await withProgress(context, containersAndGuests(client), "listing the endpoints").catch(() => [])
    await withProgress(context, client.leave(), "leaving the cluster")
    if (cutOff.length > 0)
      context.warn(`containers and guests are not stopped, and lose their networks of ovl: ${listOf(cutOff)}`)
    const { awaitCleanUp } = await import("../daemon/await-cleanup.ts")
    const sleep = (ms: number) => context.sleep(ms)
    if (runDir !== null) await withProgress(context, awaitCleanUp(runDir, sleep), "cleaning up")
    context.writeResult({ left: true }, () => "")
    context.notice(isRemote ? "the node has left its cluster, and is cleaning up" : "this node has left its cluster")
  },
})

/** Returns the names of the containers and guests that have an endpoint on the daemon's node. */
async function containersAndGuests(client: Client): Promise<string[]> {
  const [{ node: self }, endpoints] = await Promise.all([client.status(), client.of(ALL_TENANTS).list("endpoints")])
  const names = endpoints
    .filter(
      ({ node, owner }) => node === self.name && owner && ![ROUTE_PROGRAM, WIREGUARD_PROGRAM].includes(owner.program),
    )
    .map(({ name, workload = name, tenant }) => localName({ name: workload, tenant }))
  return [...new Set(names)].sort()
}
