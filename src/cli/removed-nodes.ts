/** `node rm` and `raft rm`: lists the nodes with their state and their endpoints, removes them, and warns of the access that stays. */
import { asOvlError, type OvlError } from "../base/errors.ts"
import type { Client } from "../client/client.ts"
import { notAServer } from "../cluster/nodes/errors.ts"
import { requireConsent } from "./consent.ts"
import type { BaseContext } from "./context.ts"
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
  /** A sentence for each node that still runs. */
  risks: string[]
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
  context: BaseContext,
  kind: Kind,
  names: readonly string[],
  { dryRun, force }: { dryRun: boolean; force: boolean },
): Promise<number> {
  const client = await context.client()
  const { objects, risks, refusals, found, clients, failure } = await preview(client, kind, names).catch(
    (thrown): Preview => {
      if (dryRun || !force) throw thrown
      // A failed preview does not stop a forced removal, which reports its own error.
      return { objects: [], risks: [], refusals: [], found: new Map(), clients: [], failure: thrown }
    },
  )
  const remaining = async (removed: readonly string[]) => {
    if (failure && removed.length > 0) return tokensUnknown(failure)
    const nodes = [...new Set(removed.flatMap((name) => found.get(name) ?? []))]
    return [...(await accessOfNodes(client, nodes)), ...nodes.flatMap((node) => stillServed(node, clients))]
  }
  const remove = (name: string) => (kind === "node" ? client.remove("nodes", name) : client.removeServer(name))
  const effect = "removes it with its endpoints; `ovl leave` on that host also stops its workloads and cleans it up"
  const mustAsk = risks.length > 0 && !force && !dryRun
  if (mustAsk) requireConsent(context, { reason: risks.join("; "), objects, option: "--force", effect })
  const losses = mustAsk ? [] : risks
  if (announceEnd(context, dryRun, objects, { losses, problems: dryRun ? await remaining(names) : [] }))
    return forEachName(context, names, remove, 1, { remaining })
  return context.reportErrors(refusals)
}

async function preview(client: Client, kind: Kind, names: readonly string[]): Promise<Preview> {
  const [nodes, endpoints] = await Promise.all([client.list("nodes"), client.of(ALL_TENANTS).list("endpoints")])
  const clients = endpoints.filter(({ wireguard }) => wireguard)
  const result: Preview = { objects: [], risks: [], refusals: [], found: new Map(), clients }
  const { objects, risks, refusals, found } = result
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
    } else if (kind === "server" && node.role !== "server") refusals.push(notAServer(node.name))
    else
      try {
        const { ends, risk } = await client.removal("nodes", node.id)
        found.set(name, node)
        objects.push(...ends)
        if (risk) risks.push(risk)
      } catch (thrown) {
        // After any other error, it is unknown whether the node runs.
        if (asOvlError(thrown).code !== "node_is_self") throw thrown
        refusals.push(asOvlError(thrown))
      }
  }
  return result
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
