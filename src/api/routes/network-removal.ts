/** The removal of a network, and its preview. */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { unusedReservations } from "../../agent/reservations/reclaim.ts"
import { refuseIfUsed } from "../../cluster/networks/errors.ts"
import { limitedNode } from "../../cluster/nodes/errors.ts"
import {
  endpointTexts,
  nameTexts,
  type NetworkRemoval,
  networkRemovalSchema,
  routeTexts,
  ruleTexts,
  serviceTexts,
} from "../../model/networks/network-removal.ts"
import { flagSchema, type ApiRoute, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { settleRemoval } from "./settle.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { nameSchema } from "../../model/names.ts"
import { kindOf } from "../../model/endpoints/endpoint-kind.ts"
import { openedByLoss, openedEgressWarning } from "../../model/rules/egress-gaps.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const { remove } = standardRoutes("networks")
const RISK = "the network's endpoints and published ports may still work there"

export const networkRemovalRoutes: ApiRoute[] = [
  route({
    ...remove,
    summary: "Remove a network; with force, its endpoints too; with prune, only if no stopped container needs it",
    query: z.strictObject({ force: flagSchema, prune: flagSchema }),
    answer: { status: 204, mayWarn: true },
    async handle({ node, params, query, wantsBody, author, waitFor }) {
      const mayBeKept = !query.prune && !node.clusterState.findNetwork(params.ref!)
      const forgotten = mayBeKept && (await forgetSettings(node, params.ref!))
      if (forgotten) return forgotten.secure ? [encryptionRemoved(params.ref!)] : []
      const network = node.clusterState.get("networks", params.ref!)
      const { id, name, closed, closedEgress } = network
      const rules = ruleTexts(node.clusterState, id)
      const routes = routeTexts(node.clusterState, id)
      const names = nameTexts(node.clusterState, id)
      const opened = closedEgress && query.force ? await egressOpenedBy(node, id) : []
      const nodeIds = query.force ? await nodesUsing(node, id) : []
      const { revision, undo } = await node.cluster.removeNetwork({
        id,
        force: query.force,
        ...(query.prune && { prune: { exceptNode: null } }),
        author: author(),
      })
      await waitFor(revision)
      const change = { what: `network ${name}`, revision, tenant: tenantOf(network), nodeIds, risk: RISK }
      const unconfirmed = nodeIds.length > 0 ? await settleRemoval({ node, waitFor }, change) : []
      const warnings = [
        ...removedWith(name, "rule", rules, closed || closedEgress ? "open, and without rules" : "without rules"),
        ...removedWith(name, "route", routes, "without routes"),
        ...removedWith(name, "name", names, "without records and zones"),
        ...(network.wasUnencrypted ? [encryptionRemoved(name)] : []),
      ]
      const last = warnings.at(-1)
      if (last && undo) last.hint += `; \`${undo}\` brings it back as it was`
      // Programs that remove a network beside a failed node expect 204.
      return [...warnings, ...openedEgressWarning(opened), ...(wantsBody ? unconfirmed : [])]
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/networks/:ref/removal",
    operationId: "previewNetworkRemoval",
    summary: "What removing the network would remove with it, or the error that would refuse it; changes nothing",
    requirement: remove.requirement,
    query: z.strictObject({ force: flagSchema }),
    answer: { status: 200, schema: networkRemovalSchema },
    isCostly: true,
    handle: ({ node, params, query }) => previewRemoval(node, params.ref!, query.force),
  }),
]

/** Returns the ids of the nodes that have endpoints of the network, or publish a port of its services. */
async function nodesUsing(node: LocalNode, networkId: string): Promise<string[]> {
  const clusterState = await node.completeClusterState([networkId])
  const isPublished = [...clusterState.servicesOf(networkId)].some(({ publish }) => publish.length > 0)
  return [...(isPublished ? clusterState.nodes.keys() : clusterState.nodesOf(networkId))]
}

/** Returns the workloads whose egress a network's removal opens. A workload of `ovl run` loses its egress instead. */
async function egressOpenedBy(node: LocalNode, networkId: string): Promise<string[]> {
  const clusterState = await node.completeClusterState(null)
  const attached = [...clusterState.endpointsOf(networkId)].filter((each) => kindOf(each) !== "workload")
  return openedByLoss(clusterState, attached)
}

/**
 * Lists what the removal of a network would remove. Fails as the removal would: network_not_found, node_limited,
 * network_in_use, no_leader.
 */
async function previewRemoval(node: LocalNode, reference: string, force: boolean): Promise<NetworkRemoval> {
  await node.catchUp()
  const network = node.clusterState.get("networks", reference)
  const { id } = network
  if (node.clusterState.nodes.get(node.id)?.tenants) throw limitedNode(node.name, "remove a network")
  const reservations = await unusedReservations(node, id)
  const clusterState = await node.completeClusterState([id])
  const nameOfNode = (nodeId: string) => clusterState.nameOf("nodes", nodeId)
  const users = { endpoints: [...clusterState.endpointsOf(id)], services: [...clusterState.servicesOf(id)] }
  if (!force) refuseIfUsed(network, users, nameOfNode)
  return {
    network: network.name,
    rules: ruleTexts(clusterState, id),
    routes: routeTexts(clusterState, id),
    services: serviceTexts(clusterState, id),
    names: nameTexts(clusterState, id),
    endpoints: endpointTexts(clusterState, id),
    reservations: reservations
      .map(({ container, nodeId, addresses }) => `${container} on ${nameOfNode(nodeId)} (${addresses.join(", ")})`)
      .sort(),
    ...(network.closedEgress && { opensEgressOf: await egressOpenedBy(node, id) }),
  }
}

function encryptionRemoved(network: string): Problem {
  const message = `network ${network}: was made secure after its creation, so it may be created again unencrypted`
  const hint =
    'give a new network of this name --secure, `secure: true`, or `encrypted: "true"` in Compose\'s driver_opts'
  return newProblem("encryption_removed", { message, hint })
}

/**
 * Returns a warning that lists the parts of one kind that were removed with a network. `successor` says how a new network
 * of the same name starts.
 */
function removedWith(network: string, kind: "rule" | "route" | "name", texts: string[], successor: string): Problem[] {
  const count = `${texts.length} ${kind}${texts.length === 1 ? "" : "s"}`
  const message = `network ${network}: ${count} removed with it: ${texts.join("; ")}`
  const hint = `a new network of this name starts ${successor}`
  const code = ({ rule: "rules_removed", route: "routes_removed", name: "names_removed" } as const)[kind]
  return texts.length === 0 ? [] : [newProblem(code, { message, hint })]
}

/** Drops the settings of a network that `compose down` has removed, and resolves to them, or to null. */
async function forgetSettings({ id, cluster, clusterState }: LocalNode, name: string) {
  const { nodes, tenant } = clusterState
  const mayAsk = !nodes.get(id)?.tenants
  if (!mayAsk || !nameSchema.safeParse(name).success) return null
  return (await cluster.forgetSettings({ name, tenant })).settings
}
