/**
 * `/api/v1/endpoints`: lists the endpoints of all nodes, creates and removes this node's endpoints, and frees the
 * endpoints of failed nodes.
 */
import { attachedViewSchema, attachSpecSchema, type EndpointView } from "../../model/endpoints/endpoint.ts"
import { notFound } from "../../model/lookup.ts"
import { takeoverViewSchema } from "../../model/endpoints/takeover.ts"
import { endpointView, endpointViews } from "../../model/views.ts"
import type { LocalNode } from "../../agent/node-api.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { isSilent, NO_FINDINGS } from "../../model/services/findings.ts"
import { type ApiRoute, route } from "../route.ts"
import { dockerNotUpdated } from "./docker-warnings.ts"
import { namedNetwork, networkQuery, standardRoutes } from "./resource.ts"
import { withProblems } from "./settle.ts"
import { detachRemoteClient, endedDuringAttach, withClients } from "./wireguard-clients.ts"
import { asOvlError } from "../../base/errors.ts"
import { isWireguardClient } from "../../model/endpoints/endpoint-kind.ts"
import { newMemberWarnings } from "../../model/services/unusable-members.ts"
import { fileWarnings } from "../../model/wireguard/file-warnings.ts"
import { outdatedByAttach } from "../../model/wireguard/outdated-files.ts"
import { exactReference } from "../../model/endpoints/references.ts"

const { list, create, get, remove } = standardRoutes("endpoints")

export const endpointRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List the endpoints of all nodes, or of one network",
    query: networkQuery,
    async handle({ node, query, requests, share }) {
      const network = namedNetwork(node.clusterState, query.network)
      const clusterState = await node.completeClusterState(network ? [network.id] : null)
      const views = endpointViews(
        clusterState,
        network ? clusterState.endpointsOf(network.id) : clusterState.endpoints.values(),
      )
      return withClients(
        { requests, share },
        clusterState,
        views.map((view) => withDoubt(node, clusterState, view)),
      )
    },
  }),
  route({
    ...create,
    operationId: "attachEndpoint",
    summary:
      "Attach a network namespace of this node, given by its path or by the pid of a process in it, the host itself, or a WireGuard client",
    // An attach needs an administrator: namespaces, tap devices, published ports and WireGuard's port are resources of
    // the host.
    requirement: "full",
    body: attachSpecSchema,
    answer: { status: 201, schema: attachedViewSchema },
    change: "attach",
    tenancy: "scoped",
    object: ({ body, result }) => (result as EndpointView | null)?.name ?? body.name ?? "",
    async handle({ node, endpoints, body, requests, share }) {
      const network = node.clusterState.get("networks", body.network).id
      const namesakes = body.wireguard ? [...node.clusterState.endpointsOfWorkload(body.name ?? "")] : []
      const endpoint = await endpoints.attach({ ...body, network })
      const [view] = await withClients({ requests, share }, node.clusterState, [
        endpointView(node.clusterState, endpoint),
      ])
      if (body.wireguard && !view?.wireguard) throw endedDuringAttach(endpoint)
      return withProblems(view!, [
        ...(await endpoints.attachProblems(endpoint)),
        ...fileWarnings(node.clusterState, endpoint),
        ...outdatedByAttach(
          node.clusterState,
          namesakes.find(({ id }) => id === endpoint.id),
          endpoint,
        ),
        ...newMemberWarnings(node.clusterState, endpoint),
      ])
    },
  }),
  route({
    ...get,
    summary: "Show an endpoint by id, name, alias or <workload>.<network>",
    async handle({ node, params, requests, share }) {
      const clusterState = node.clusterState.findEndpoint(params.ref!)
        ? node.clusterState
        : await node.completeClusterState(null)
      const endpoint = clusterState.get("endpoints", exactReference(clusterState, params.ref!))
      const view = withDoubt(node, clusterState, endpointView(clusterState, endpoint))
      return (await withClients({ requests, share }, clusterState, [view]))[0]!
    },
  }),
  route({
    ...remove,
    operationId: "detachEndpoint",
    summary: "Detach an endpoint of this node, or a WireGuard client of any node",
    requirement: "write",
    answer: { status: 204, mayWarn: "on request" },
    change: "detach",
    async handle(call) {
      const { node, publishedPorts, endpoints, params, tenant } = call
      // A client lacks the endpoints of other networks, where a workload may have the name that is an alias here.
      const isExact = node.clusterState.endpointsNamed(params.ref!).length > 0
      const all = isExact ? null : await node.completeClusterState(null).catch(() => null)
      const reference = exactReference(all ?? node.clusterState, params.ref!)
      try {
        const removed = await publishedPorts.closingPorts(() => endpoints.detach(reference, tenant))
        endpoints.requireDetachSaved(reference)
        return dockerNotUpdated(node.clusterState, removed)
      } catch (error) {
        if (asOvlError(error).code !== "endpoint_elsewhere") throw error
        const known = node.clusterState.findEndpoint(reference)
        const remote = known ?? (await node.completeClusterState(null)).findEndpoint(reference)
        if (!remote || !isWireguardClient(remote)) throw error
        await detachRemoteClient(call, remote)
        return []
      }
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/endpoints/:ref/free",
    operationId: "freeEndpoint",
    summary: "Take an endpoint from a failed node; a workload's name stands for all its endpoints",
    requirement: "write",
    query: networkQuery,
    answer: { status: 204 },
    change: "endpoint rm",
    async handle({ node, endpoints, params, query, waitFor }) {
      const network = namedNetwork(node.clusterState, query.network)
      const clusterState = await node.completeClusterState(null)
      const named = clusterState
        .endpointsNamed(exactReference(clusterState, params.ref!))
        .filter(({ networkId }) => !network || networkId === network.id)
      const reference = network ? `${params.ref} on network ${network.name}` : params.ref!
      if (named.length === 0) throw notFound("endpoint", reference, clusterState.namesOf("endpoints"))
      const ids = named.map(({ id }) => id)
      const { revision } = await node.cluster.freeEndpoints({ ids, by: node.id })
      await waitFor(revision)
      await endpoints.awaitOtherNodes(named, revision)
    },
  }),
  route({
    ...standardRoutes("takeovers").list,
    summary: "List the endpoints that were taken from failed nodes which have not returned",
    handle: async ({ node }) =>
      [...node.clusterState.records("takeovers").values()].map((each) => takeoverViewSchema.parse(each)),
  }),
]

function withDoubt(
  { findings = NO_FINDINGS }: LocalNode,
  clusterState: ClusterState,
  view: EndpointView,
): EndpointView {
  const endpoint = clusterState.endpoints.get(view.id)!
  return findings.mayBeOutdated(endpoint) || isSilent(findings.reachOf(endpoint)) ? { ...view, unverified: true } : view
}
