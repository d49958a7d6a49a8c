import { dirname } from "node:path"
import { listOf } from "../../base/name-list.ts"
import type { Client } from "../../client/client.ts"
import { ROUTE_PROGRAM, WIREGUARD_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import { unencryptedHostWarnings } from "../../model/endpoints/unencrypted-host.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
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
    const warnings = await withProgress(context, consequences(client), "listing the endpoints").catch(() => [])
    await withProgress(context, client.leave(), "leaving the cluster")
    for (const warning of warnings) context.warn(warning)
    const { awaitCleanUp } = await import("../daemon/await-cleanup.ts")
    const sleep = (ms: number) => context.sleep(ms)
    if (runDir !== null) await withProgress(context, awaitCleanUp(runDir, sleep), "cleaning up")
    context.writeResult({ left: true }, () => "")
    context.notice(isRemote ? "the node has left its cluster, and is cleaning up" : "this node has left its cluster")
  },
})

/** Returns warnings about what runs on after the daemon's node has left: containers, guests and the host itself. */
async function consequences(client: Client): Promise<string[]> {
  const all = client.of(ALL_TENANTS)
  const [{ node: self }, endpoints, networks] = await Promise.all([
    client.status(),
    all.list("endpoints"),
    all.list("networks"),
  ])
  const own = endpoints.filter(({ node }) => node === self.name)
  const networkOf = (endpoint: EndpointView) =>
    networks.find((each) => each.name === endpoint.network && tenantOf(each) === tenantOf(endpoint))
  const warnings: string[] = []

  const cutOff = own.filter(({ owner }) => owner && ![ROUTE_PROGRAM, WIREGUARD_PROGRAM].includes(owner.program))
  if (cutOff.length > 0)
    warnings.push(`containers and guests are not stopped, and lose their networks of ovl: ${namesOf(cutOff)}`)
  const closed = cutOff.filter((each) => networkOf(each)?.closedEgress)
  if (closed.length > 0) warnings.push(`egress through networks of other programs is open for: ${namesOf(closed)}`)

  const hostNetworks = own.filter(({ host }) => host).map(networkOf)
  const subnets = hostNetworks.flatMap((each) => (each?.secure ? each.subnets.map(({ subnet }) => subnet) : []))
  for (const { message, hint } of unencryptedHostWarnings(subnets, "unless it has an unreachable route"))
    warnings.push(`${message}; ${hint}`)
  return warnings
}

function namesOf(endpoints: readonly EndpointView[]): string {
  const names = endpoints.map(({ name, workload = name, tenant }) => localName({ name: workload, tenant }))
  return listOf([...new Set(names)].sort())
}
