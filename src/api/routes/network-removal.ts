/** The removal of a network, and its preview. */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { unusedReservations } from "../../agent/reservations/reclaim.ts"
import { OvlError } from "../../base/errors.ts"
import { listOf, plural } from "../../base/name-list.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { IN_PLACE_SETTINGS } from "../../model/networks/setting-table.ts"
import { isUpgraded } from "../../model/versions.ts"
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
import { flagSchema, type ApiRoute, type RouteCall, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { settleRemoval } from "./settle.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { nameSchema } from "../../model/names.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

const { remove } = standardRoutes("networks")
const RISK = "the network's endpoints and published ports may still work there"
/** A node reports the removal of a container a moment after its engine has answered. */
const RELEASE_WAIT = { tries: 20, pauseMs: 100 }

export const networkRemovalRoutes: ApiRoute[] = [
  route({
    ...remove,
    summary:
      "Remove a network; with force, its endpoints too; with stopped, also if stopped containers of other nodes need it; with prune, only if none does",
    query: z.strictObject({ force: flagSchema, stopped: flagSchema, prune: flagSchema }),
    answer: { status: 204, mayWarn: true },
    async handle({ node, params, query, wantsBody, author, waitFor }) {
      const mayBeKept = !query.prune && !node.clusterState.findNetwork(params.ref!)
      const forgotten = mayBeKept && (await forgetSettings(node, params.ref!))
      if (forgotten) return forgotten.secure ? [encryptionRemoved(params.ref!)] : []
      const network = node.clusterState.get("networks", params.ref!)
      const { id, name, closedEgress } = network
      if (!query.force && !query.stopped && !query.prune) await refuseIfNeededElsewhere(node, network)
      const rules = ruleTexts(node.clusterState, id)
      const routes = routeTexts(node.clusterState, id)
      const names = nameTexts(node.clusterState, id)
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
        ...removedWith(
          name,
          "rule",
          rules,
          enforcesRules(network) || closedEgress ? "open, and without rules" : "without rules",
        ),
        ...removedWith(name, "route", routes, "without routes"),
        ...removedWith(name, "name", names, "without records and zones"),
        ...(network.wasUnencrypted ? [encryptionRemoved(name)] : []),
      ]
      const last = warnings.at(-1)
      if (last && undo) last.hint += `; \`${undo}\` brings it back as it was`
      // Programs that remove a network beside a failed node expect 204.
      return [...warnings, ...(wantsBody ? unconfirmed : [])]
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/networks/:ref/removal",
    operationId: "previewNetworkRemoval",
    summary:
      "What removing the network would remove with it, or the error that would refuse it; with workloads, it asks all nodes for their stopped workloads; changes nothing",
    requirement: remove.requirement,
    query: z.strictObject({ force: flagSchema, workloads: flagSchema }),
    answer: { status: 200, schema: networkRemovalSchema },
    isCostly: true,
    handle: (call) => previewRemoval(call, call.params.ref!, call.query),
  }),
]

/** Returns the ids of the nodes that have endpoints of the network, or publish a port of its services. */
async function nodesUsing(node: LocalNode, networkId: string): Promise<string[]> {
  const clusterState = await node.completeClusterState([networkId])
  const isPublished = [...clusterState.servicesOf(networkId)].some(({ publish }) => publish.length > 0)
  return [...(isPublished ? clusterState.nodes.keys() : clusterState.nodesOf(networkId))]
}

/** Errors: consent_missing (conflict) if stopped containers of other nodes are on the network. */
async function refuseIfNeededElsewhere(node: LocalNode, network: NetworkRecord): Promise<void> {
  for (let tries = 1; ; tries++) {
    const risk = riskToOtherNodes(node, network, await unusedReservations(node, network.id))
    if (risk === undefined) return
    await completeStateUnlessUsed(node, network, false)
    const hint = `remove those containers first; \`ovl network rm ${network.name} --force\` deletes it anyway, with its rules, routes, names and reservations`
    if (tries === RELEASE_WAIT.tries) throw new OvlError("consent_missing", risk, { hint })
    await Bun.sleep(RELEASE_WAIT.pauseMs)
  }
}

function riskToOtherNodes(node: LocalNode, { name }: NetworkRecord, reservations: readonly ReservationRecord[]) {
  const stopped = reservations
    .filter(({ nodeId }) => nodeId !== node.id)
    .map(({ container, nodeId }) => `${container} on ${node.clusterState.nameOf("nodes", nodeId)}`)
  if (stopped.length === 0) return undefined
  return `network ${name} has stopped containers on other nodes, which would no longer start: ${listOf(stopped.sort())}`
}

/** Returns a cluster state with all endpoints of the network. Errors: network_in_use, unless `force` is set. */
async function completeStateUnlessUsed(node: LocalNode, network: NetworkRecord, force: boolean) {
  const { id } = network
  const clusterState = await node.completeClusterState([id])
  const users = { endpoints: [...clusterState.endpointsOf(id)], services: [...clusterState.servicesOf(id)] }
  if (!force) refuseIfUsed(network, users, (nodeId) => clusterState.nameOf("nodes", nodeId))
  return clusterState
}

type Call = Pick<RouteCall, "node" | "remoteWorkloads" | "disableIdleTimeout">

/**
 * Lists what the removal of a network would remove. Fails as the removal would: network_not_found, node_limited,
 * network_in_use, no_leader.
 */
async function previewRemoval(
  call: Call,
  reference: string,
  { force, workloads }: { force: boolean; workloads: boolean },
): Promise<NetworkRemoval> {
  const { node } = call
  await node.catchUp()
  const kept = node.clusterState.findNetwork(reference) ? null : await previewOfKeptSettings(node, reference)
  if (kept) return kept
  const network = node.clusterState.get("networks", reference)
  const { id, name } = network
  if (node.clusterState.nodes.get(node.id)?.tenants) throw limitedNode(node.name, "remove a network")
  const reservations = await unusedReservations(node, id)
  const clusterState = await completeStateUnlessUsed(node, network, force)
  const nameOfNode = (nodeId: string) => clusterState.nameOf("nodes", nodeId)
  const lists = {
    rules: ruleTexts(clusterState, id),
    routes: routeTexts(clusterState, id),
    services: serviceTexts(clusterState, id),
    names: nameTexts(clusterState, id),
    endpoints: endpointTexts(clusterState, id),
    reservations: reservations
      .map(
        ({ container, nodeId, addresses }) =>
          `${container} on ${nameOfNode(nodeId)} (${addresses.join(", ") || "no address"})`,
      )
      .sort(),
  }
  const ends = [
    `network ${name}`,
    ...Object.entries(lists).flatMap(([plural, texts]) =>
      texts.map((text) => `${plural.slice(0, -1)} of ${name}: ${text}`),
    ),
    ...(workloads ? await stoppedWorkloadTexts(call, network) : []),
  ]
  return { network: name, ...lists, ends, risk: riskToOtherNodes(node, network, reservations) }
}

/** The stopped workloads of `ovl run` have neither an endpoint nor a reservation, so only their nodes have them. */
async function stoppedWorkloadTexts(call: Call, { name, tenant }: NetworkRecord): Promise<string[]> {
  call.disableIdleTimeout()
  const { workloads, problems } = await call.remoteWorkloads.list(tenant)
  const stopped = workloads.filter(({ status, networks }) => status === "exited" && networks.includes(name))
  return [
    ...stopped.map((each) => `network of the stopped workload ${each.name} on ${each.node}`).sort(),
    ...(problems.length > 0 ? ["network of any stopped workloads on nodes that have not answered"] : []),
  ]
}

/** Lists the settings that are kept for a network which `compose down` has removed. Resolves to null without any. */
async function previewOfKeptSettings(node: LocalNode, name: string): Promise<NetworkRemoval | null> {
  const { cluster, clusterState } = node
  if (!mayHaveKeptSettings(node, name) || !isUpgraded(clusterState.nodes.values())) return null
  const { settings } = await cluster.keptSettings({ name, tenant: clusterState.tenant })
  if (!settings) return null
  const ends = IN_PLACE_SETTINGS.filter(({ field }) => settings[field] !== undefined).map(
    ({ field, key }) => `setting that is kept for Docker's next network ${name}: ${key}=${settings[field]}`,
  )
  return { network: name, ends, rules: [], routes: [], services: [], names: [], endpoints: [], reservations: [] }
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
  const count = plural(texts.length, kind)
  const message = `network ${network}: ${count} removed with it: ${texts.join("; ")}`
  const hint = `a new network of this name starts ${successor}`
  const code = ({ rule: "rules_removed", route: "routes_removed", name: "names_removed" } as const)[kind]
  return texts.length === 0 ? [] : [newProblem(code, { message, hint })]
}

/** Drops the settings of a network that `compose down` has removed, and resolves to them, or to null. */
async function forgetSettings(node: LocalNode, name: string) {
  if (!mayHaveKeptSettings(node, name)) return null
  return (await node.cluster.forgetSettings({ name, tenant: node.clusterState.tenant })).settings
}

function mayHaveKeptSettings({ id, clusterState }: LocalNode, name: string): boolean {
  return !clusterState.nodes.get(id)?.tenants && nameSchema.safeParse(name).success
}
