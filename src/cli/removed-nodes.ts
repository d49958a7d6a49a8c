/** `node rm` and `raft rm`: lists the nodes with their state and their endpoints, removes them, and warns of the access that stays. */
import type { OvlError } from "../base/errors.ts"
import type { Client } from "../client/client.ts"
import { nodeIsSelf, notAServer } from "../cluster/nodes/errors.ts"
import type { Context } from "./context.ts"
import { announceEnd } from "./ended-objects.ts"
import { forEachName } from "./for-each-name.ts"
import { notFound } from "../model/lookup.ts"
import { ALL_TENANTS } from "../model/name-rule.ts"
import type { NodeView } from "../model/nodes/node.ts"
import { accessOfNodes } from "./remaining-access.ts"
import { tokensUnknown } from "../model/nodes/tokens.ts"
import { localName } from "../model/workloads/workload-name.ts"
import { listOf } from "../base/name-list.ts"
import type { EndpointView } from "../model/endpoints/endpoint.ts"
import { newProblem, type Problem } from "../model/problem.ts"

type Kind = "node" | "server"

interface Preview {
  objects: string[]
  /** The errors for the names whose removal the daemon would refuse. */
  refusals: OvlError[]
  /** The nodes that can be removed and have a record, by the name as it was given. */
  found: Map<string, NodeView>
  /** The WireGuard clients of all nodes. */
  clients: EndpointView[]
  /** Why the nodes could not be listed. */
  failure?: unknown
}

/** Removes the nodes, and resolves to the exit status. A dry run reports the names that the removal would refuse. */
export async function removeNodes(
  context: Omit<Context, "options" | "arguments">,
  kind: Kind,
  names: readonly string[],
  dryRun: boolean,
): Promise<number> {
  const client = await context.client()
  const { objects, refusals, found, clients, failure } = await preview(client, kind, names).catch((thrown): Preview => {
    if (dryRun) throw thrown
    // A failed preview does not stop the removal, which reports its own error.
    return { objects: [], refusals: [], found: new Map(), clients: [], failure: thrown }
  })
  const remaining = async (removed: readonly string[]) => {
    if (failure && removed.length > 0) return tokensUnknown(failure)
    const nodes = [...new Set(removed.flatMap((name) => found.get(name) ?? []))]
    return [...(await accessOfNodes(client, nodes)), ...nodes.flatMap((node) => stillServed(node, clients))]
  }
  const remove = (name: string) => (kind === "node" ? client.remove("nodes", name) : client.removeServer(name))
  const losses = [...new Set(found.values())].filter(({ state }) => state === "alive").map(lossOfLiveNode)
  if (announceEnd(context, dryRun, objects, { losses, problems: dryRun ? await remaining(names) : [] }))
    return forEachName(context, names, remove, 1, { remaining })
  for (const refusal of refusals) context.reportError(refusal)
  return refusals[0]?.exitStatus ?? 0
}

async function preview(client: Client, kind: Kind, names: readonly string[]): Promise<Preview> {
  const [nodes, endpoints, status] = await Promise.all([
    client.list("nodes"),
    client.of(ALL_TENANTS).list("endpoints"),
    client.status(),
  ])
  const { objects, refusals, found }: Omit<Preview, "clients"> = { objects: [], refusals: [], found: new Map() }
  for (const name of names) {
    const node =
      nodes.find(({ id }) => id === name) ?? nodes.find((each) => each.name.toLowerCase() === name.toLowerCase())
    if (!node) {
      // A server without a node record stays in Raft's configuration until the leader has removed it.
      if (kind === "server" && (await client.raft()).servers.some(({ id }) => id === name))
        objects.push(`server ${name}`)
      else
        refusals.push(
          notFound(
            "node",
            name,
            nodes.map((each) => each.name),
          ),
        )
    } else if (node.id === status.node.id) refusals.push(nodeIsSelf(node.name))
    else if (kind === "server" && node.role !== "server") refusals.push(notAServer(node.name))
    else {
      found.set(name, node)
      const own = endpoints.filter((endpoint) => endpoint.node === node.name)
      objects.push(
        `node ${node.name} (${node.state})`,
        ...own.map((each) => `${each.wireguard ? "WireGuard client" : "endpoint"} ${localName(each)} on ${node.name}`),
      )
    }
  }
  return { objects, refusals, found, clients: endpoints.filter(({ wireguard }) => wireguard) }
}

function lossOfLiveNode({ name }: NodeView): string {
  return `node ${name} is still running: its containers and workloads lose their connections to other nodes, and it can join again only as a new node`
}

/** Warns of the WireGuard clients of a removed node whose daemon does not answer. */
function stillServed({ name }: NodeView, clients: readonly EndpointView[]): Problem[] {
  const own = clients.filter(({ node }) => node === name)
  const hasAnswered = own.every(({ wireguard }) => wireguard?.lastHandshake !== undefined)
  if (hasAnswered) return []
  const message = `node ${name}: until its daemon reaches a server, these WireGuard clients may still reach that node's workloads and routes: ${listOf(own.map(localName))}`
  const hint = `switch ${name} off, or block the clients' UDP port in front of it`
  return [newProblem("wireguard_still_served", { message, hint })]
}
