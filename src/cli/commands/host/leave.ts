import { dirname } from "node:path"
import { messageOf, OvlError } from "../../../base/errors.ts"
import { listOf } from "../../../base/name-list.ts"
import type { Client } from "../../../client/client.ts"
import { daemonAction } from "../../../linux/host/installed-service.ts"
import { ROUTE_PROGRAM, WIREGUARD_PROGRAM } from "../../../model/endpoints/endpoint-kind.ts"
import type { EndpointView } from "../../../model/endpoints/endpoint.ts"
import { unencryptedHostWarnings } from "../../../model/endpoints/unencrypted-host.ts"
import { ALL_TENANTS, tenantOf } from "../../../model/name-rule.ts"
import { localName } from "../../../model/workloads/workload-name.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import type { Problem } from "../../../model/problem.ts"

export const leave = defineCommand({
  path: ["leave"],
  task: "Nodes",
  summary: "Remove this node from its cluster and stop its daemon",
  details:
    "Stops its workloads as `ovl stop` does, withdraws its endpoints and removes its kernel state. A server transfers leadership first and gives up its vote; refused if the remaining servers would lose quorum. The node's data is deleted, and with a server's store its copy of the authority's key. On a host that is attached to a secure network, first add the unreachable route that `ovl attach` has printed.",
  examples: [
    { what: "Before a host is decommissioned", line: "ovl leave" },
    { what: "Move the host to another cluster", line: "ovl leave && ovl join 192.168.1.61 --token-file token" },
  ],
  async run(context) {
    const { socket, isRemote } = context.settings
    const { socketBehind } = await import("../../daemon/chosen-node.ts")
    const runDir = isRemote ? null : dirname(socketBehind(socket))
    const client = await context.client()
    // A failed listing does not stop the command, which reports its own error.
    const left = await withProgress(context, consequences(client), "listing the endpoints").catch(unknownConsequences)
    const killed = await withProgress(context, client.leave(), "leaving the cluster").catch((error) => {
      throw isRemote ? error : withHintForRemovedNode(error)
    })
    for (const warning of left.warnings) context.warn(warning, { evenIfQuiet: true })
    context.warnOf(killed)
    context.warnOf(left.opened, { evenIfQuiet: true })
    const { awaitCleanUp } = await import("../../daemon/await-cleanup.ts")

    if (runDir !== null) await withProgress(context, awaitCleanUp(runDir, context.sleep), "cleaning up")
    context.writeResult({ left: true }, () => "")
    context.notice(isRemote ? "the node has left its cluster, and is cleaning up" : "this node has left its cluster")
  },
})

/** Replaces the usual hint of `no_daemon`, because the daemon of a node that was removed does not start again. */
function withHintForRemovedNode(error: unknown): unknown {
  if (!(error instanceof OvlError) || error.code !== "no_daemon") return error
  const hint = `${daemonAction("start")}, or name its socket with --socket; if the node was removed or its cluster is gone, \`ovl down --all\` stops the workloads here and deletes this node's data`
  return error.reworded({ hint })
}

interface Consequences {
  warnings: string[]
  /** The protections that end. */
  opened: Pick<Problem, "message" | "hint">[]
}

function unknownConsequences(error: unknown): Consequences {
  const message = `cannot list the containers, guests and routes that leaving affects: ${messageOf(error)}`
  return { warnings: [], opened: [{ message, hint: "check this host's containers, guests and routes" }] }
}

/** Returns warnings about what runs on after the daemon's node has left: containers, guests and the host itself. */
async function consequences(client: Client): Promise<Consequences> {
  const all = client.of(ALL_TENANTS)
  const [{ node: self }, endpoints, networks] = await Promise.all([
    client.status(),
    all.list("endpoints"),
    all.list("networks"),
  ])
  const own = endpoints.filter(({ node }) => node === self.name)
  const networkOf = (endpoint: EndpointView) =>
    networks.find((each) => each.name === endpoint.network && tenantOf(each) === tenantOf(endpoint))
  const { warnings, opened }: Consequences = { warnings: [], opened: [] }

  const cutOff = own.filter(({ owner }) => owner && ![ROUTE_PROGRAM, WIREGUARD_PROGRAM].includes(owner.program))
  if (cutOff.length > 0)
    warnings.push(`containers and guests are not stopped, and lose their networks of ovl: ${namesOf(cutOff)}`)
  const closed = cutOff.filter((each) => networkOf(each)?.closedEgress)
  if (closed.length > 0)
    opened.push({
      message: `egress is no longer filtered for: ${namesOf(closed)}`,
      hint: "stop them; a container of Docker reaches nothing until its restart, and then has the egress of its other networks",
    })

  const hostNetworks = own.filter(({ host }) => host).map(networkOf)
  const subnets = hostNetworks.flatMap((each) => (each?.secure ? each.subnets.map(({ subnet }) => subnet) : []))
  opened.push(...unencryptedHostWarnings(subnets, "unless it has an unreachable route"))
  return { warnings, opened }
}

function namesOf(endpoints: readonly EndpointView[]): string {
  const names = endpoints.map(({ name, workload = name, tenant }) => localName({ name: workload, tenant }))
  return listOf([...new Set(names)].sort())
}
