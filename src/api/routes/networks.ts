/** `/api/v1/networks`: networks with the endpoints of all nodes, and connecting workloads to them. */
import * as z from "zod"
import type { NodeApi } from "../../agent/node-api.ts"
import { forEachInSlices, sortInSlices } from "../../linux/runtime/slices.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { attachedViewSchema, connectSpecSchema } from "../../model/endpoints/endpoint.ts"
import { nameSchema } from "../../model/names.ts"
import {
  type NetworkRecord,
  type NetworkUpdate,
  networkUpdateSchema,
  type NetworkView,
} from "../../model/networks/network.ts"
import { endpointView, networkProblems, networkView, spoofWithoutMulticast } from "../../model/views.ts"
import { admit } from "../access.ts"
import { longJsonResponse } from "../render-json.ts"
import { type ApiRoute, type RouteCall, route, flagSchema } from "../route.ts"
import { networkRemovalRoutes } from "./network-removal.ts"
import { standardRoutes } from "./resource.ts"
import { settle, withProblems } from "./settle.ts"
import { validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { becomesSecure, networkSettings } from "../../model/networks/network-settings.ts"
import { sharedPrefixWarnings, hasConsulSetting } from "../../model/networks/consul-access.ts"
import { dockerNotUpdated, namesakeWarnings } from "./docker-warnings.ts"
import {
  egressGapWarnings,
  openedByLoss,
  openedEgressWarning,
  stillClosedWarnings,
} from "../../model/rules/egress-gaps.ts"
import { prepareSecuring, withUnencryptedNodes } from "./securing.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { IN_PLACE_SETTINGS } from "../../model/networks/setting-table.ts"
import { flagWord } from "../../model/networks/setting-values.ts"
import { requireKnownOptions } from "../../model/versions.ts"
import { closedToOptions, enforcesRules, storedClosing } from "../../model/networks/closed-to.ts"
import { emptyTargetWarnings } from "../../model/rules/view.ts"

const { list, create, get } = standardRoutes("networks")

export const networkRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "All networks, by name",
    isCostly: true,
    async handle({ node, localNetworks }) {
      const clusterState = await node.completeClusterState(null)
      const networks = await sortInSlices([...clusterState.networks.values()], (a, b) => (a.name < b.name ? -1 : 1))
      const views: NetworkView[] = []
      await forEachInSlices(networks, (network) => views.push(show(localNetworks, clusterState, network)))
      return longJsonResponse(views)
    },
  }),
  route({
    ...create,
    summary: "Create a network; omitted fields get defaults",
    object: ({ body }) => body.name,
    async handle({ node, caller, localNetworks, requests, tunnel, body, share, author, waitFor }) {
      admitVni({ node, caller }, body.vni)
      // Invalid settings are refused before the nodes are asked for their hosts' addresses.
      networkSettings(body, validateSubnets(body) ?? withDefaultSubnet(body))
      requireKnownOptions(node.clusterState.nodes.values(), body)
      if (body.secure) tunnel?.requireWireguard("--secure")
      if (!body.subnets?.length) await node.hostRanges.refresh({ tenant: node.clusterState.tenant, share })
      const { network, revision, ...created } = await node.cluster.createNetwork({
        ...body,
        tenant: node.clusterState.tenant,
        author: author(),
      })
      await waitFor(revision)
      const problems = [
        ...(created.problems ?? []),
        ...networkProblems(node.clusterState, network),
        ...(await namesakeWarnings({ node, requests, share }, [network])),
        ...spoofWithoutMulticast(network),
        ...sharedPrefixWarnings(node.clusterState.networks, network),
        ...egressGapWarnings(node.clusterState, network),
      ]
      return withProblems(show(localNetworks, node.clusterState, network), problems)
    },
  }),
  route({
    ...get,
    summary:
      "Show a network by id, unique id prefix or name; with kernel, also its current state in this node's kernel",
    query: z.strictObject({ kernel: flagSchema }),
    async handle({ node, localNetworks, params, query }) {
      const network = node.clusterState.get("networks", params.ref!)
      const view = show(localNetworks, await node.completeClusterState([network.id]), network)
      return query.kernel ? { ...view, kernel: await localNetworks.kernelView(network.id) } : view
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/update",
    operationId: "updateNetwork",
    summary:
      "Make a network secure, close or open it or its egress, record its flows, or change its labels or its access to Consul's API; omitted fields keep their values",
    requirement: "write",
    body: networkUpdateSchema,
    answer: get.answer,
    change: "network update",
    object: ({ params, body }) => [params.ref, ...auditWords(body)].join(" "),
    async handle({ body, ...call }) {
      const { node, localNetworks, params } = call
      const { secure, ...settings } = body
      // A restore may have undone the encryption, which a node that is behind would not set again.
      if (secure) await node.catchUp()
      const before = node.clusterState.get("networks", params.ref!)
      const { id, name, labels, tenant } = before
      const isSecured = becomesSecure(before, body)
      requireKnownOptions(node.clusterState.nodes.values(), body)
      if (isSecured) await prepareSecuring(call, [before])
      const update = { id, ...settings, ...(isSecured && { secure }), author: call.author() }
      const { network, revision } = await node.cluster.updateNetwork(update)
      const ifUnconfirmed = hintIfUnconfirmed(body)
      // A node without an endpoint also sends on the network if it publishes a service, or starts a stopped container.
      const nodes = secure ? { networkIds: null, tenant } : { networkIds: [id] }
      const lags = await settle(call, { what: `network ${name}`, revision, ...nodes, ifUnconfirmed })
      const problems = secure ? withUnencryptedNodes(lags) : lags
      const absent = (body.removeLabels ?? []).filter((key) => !Object.hasOwn(labels, key))
      problems.push(...absent.map((key) => labelAbsent(name, key)))
      const mayLeaveGaps = network.closedEgress && (body.closedEgress || body.closed === false)
      const opensEgress = body.closedEgress === false
      const clusterState = await node.completeClusterState(mayLeaveGaps || opensEgress ? null : [id])
      problems.push(...closedToWarnings(clusterState, network, body))
      if (opensEgress) problems.push(...stillClosedWarnings(clusterState, network))
      if (hasConsulSetting(body)) problems.push(...sharedPrefixWarnings(clusterState.networks, network))
      if (mayLeaveGaps) problems.push(...egressGapWarnings(clusterState, network))
      return withProblems(show(localNetworks, clusterState, network), problems)
    },
  }),
  ...networkRemovalRoutes,
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/connect",
    operationId: "connectWorkload",
    summary: "Connect a running workload of this node to an additional network",
    requirement: "write",
    body: connectSpecSchema,
    answer: { status: 201, schema: attachedViewSchema },
    change: "network connect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    async handle({ node, connections, endpoints, caller, params, body }) {
      const network = node.clusterState.get("networks", params.ref!)
      const admitHost = () => admit(caller, "full", "connecting the host")
      const endpoint = await connections.connect(network, body, admitHost)
      return withProblems(endpointView(node.clusterState, endpoint), await endpoints.attachProblems(endpoint))
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/disconnect",
    operationId: "disconnectWorkload",
    summary: "Disconnect a running workload of this node from a network",
    requirement: "write",
    body: z.strictObject({ workload: nameSchema }),
    answer: { status: 204, mayWarn: "on request" },
    change: "network disconnect",
    object: ({ params, body }) => `${body.workload}.${params.ref}`,
    async handle({ node, publishedPorts, connections, endpoints, tenant, params, body }) {
      const isGone = node.clusterState.findNetwork(params.ref!) === undefined
      if (isGone && (await connections.disconnectRemoved(params.ref!, { name: body.workload, tenant }))) return []
      const network = node.clusterState.get("networks", params.ref!)
      const own = node.clusterState.endpointsOfWorkloadOn(node.id, body.workload, network.tenant)
      const lost = own.filter(({ networkId }) => networkId === network.id)
      const warnings = openedEgressWarning(openedByLoss(node.clusterState, lost))
      await publishedPorts.closingPorts(() => connections.disconnect(network, body.workload))
      if (lost.length > 0) endpoints.requireDetachSaved(body.workload)
      return [...warnings, ...dockerNotUpdated(node.clusterState, lost)]
    },
  }),
]

/**
 * Allows only administrators to choose a VNI that another program uses on some node, because the filter for ovl's VNIs
 * would drop that program's frames. Errors: forbidden.
 */
export function admitVni({ node, caller }: Pick<RouteCall, "node" | "caller">, vni?: number): void {
  if (vni !== undefined && node.clusterState.nodes.values().some(({ usedVnis }) => usedVnis?.includes(vni)))
    admit(caller, "full", `VNI ${vni}, which another program uses,`)
}

function show(
  localNetworks: NodeApi["localNetworks"],
  clusterState: ClusterState,
  network: NetworkRecord,
): NetworkView {
  return networkView(clusterState, network, localNetworks.devicesOf(network.id))
}

function labelAbsent(network: string, key: string): Problem {
  const hint = `\`ovl network inspect ${network}\` shows its labels`
  return newProblem("label_absent", { message: `network ${network} had no label ${key}`, hint })
}

/** Warns of a `--closed-to` that locks nothing, or that the network's `--closed` makes pointless. */
function closedToWarnings(clusterState: ClusterState, network: NetworkRecord, update: NetworkUpdate): Problem[] {
  const { closedTo } = storedClosing(update)
  if (!closedTo) return []
  if (!network.closed) return emptyTargetWarnings(clusterState, network, closedTo)
  const hint = `to open the others: ovl network update ${network.name} --open ${closedToOptions(closedTo).join(" ")}`
  return [
    newProblem("network_stays_closed", { message: `network ${network.name} stays closed to all workloads`, hint }),
  ]
}

/** Returns the hint for an update that stops or encrypts traffic and that a node has not confirmed; undefined for other updates. */
function hintIfUnconfirmed(update: NetworkUpdate): string | undefined {
  const { secure, closedEgress, labelRules } = update
  const action = "see `ovl status` there, then repeat the command"
  if (secure) return `the change is stored, but its traffic may still leave those nodes unencrypted; ${action}`
  if (closedEgress) return `the network's egress may still be open on those nodes; ${action}`
  if (labelRules === false) return `the rules from labels may still apply on those nodes; ${action}`
  return enforcesRules(update) ? `the network may still be open between workloads on those nodes; ${action}` : undefined
}

/** Returns the words by which the audit names the changes of access in an update. */
function auditWords(update: NetworkUpdate): string[] {
  return IN_PLACE_SETTINGS.flatMap((row) => {
    const value = update[row.field]
    if (typeof value !== "boolean") return value ? `${row.key}=${value}` : []
    return row.opens && (value || row.inPlace === "freely") ? flagWord(row, value) : []
  })
}
