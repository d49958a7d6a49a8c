/** `/api/v1/endpoints`: lists the endpoints of all nodes; creates and removes those of this node; frees those of failed ones. */
import * as z from "zod"
import { attachSpecSchema, type EndpointView } from "../../model/endpoint.ts"
import { requireFeature } from "../../model/features.ts"
import { notFound } from "../../model/lookup.ts"
import { takeoverViewSchema } from "../../model/takeover.ts"
import { endpointView, endpointViews } from "../../model/views.ts"
import type { LocalNode } from "../../agent/node-api.ts"
import type { Catalog } from "../../model/catalog.ts"
import { isSilent, NO_FINDINGS } from "../../model/services/findings.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { withClients } from "./wireguard-clients.ts"

const { list, create, get, remove } = standardRoutes("endpoints")

export const endpointRoutes: Route[] = [
  route({
    ...list,
    summary: "List the endpoints of all nodes, or of one network",
    query: z.strictObject({ network: z.string().optional() }),
    async handle({ node, query, requests, share }) {
      const network = query.network === undefined ? null : node.catalog.get("networks", query.network)
      const catalog = await node.completeCatalog(network && [network.id])
      const views = endpointViews(catalog, network ? catalog.endpointsOf(network.id) : catalog.endpoints.values())
      return withClients(
        { requests, share },
        catalog,
        views.map((view) => withDoubt(node, catalog, view)),
      )
    },
  }),
  route({
    ...create,
    operationId: "attachEndpoint",
    summary:
      "Attach a network namespace of this node, given by its path or by the pid of a process in it, the host itself, or a WireGuard client",
    // A namespace, a tap device, a published port and that of WireGuard are the host's.
    requirement: "full",
    body: attachSpecSchema,
    change: "attach",
    tenancy: "scoped",
    object: ({ body, result }) => (result as EndpointView | null)?.name ?? body.name ?? "",
    async handle({ node, endpoints, body, requests, share }) {
      const network = node.catalog.get("networks", body.network).id
      const view = endpointView(node.catalog, await endpoints.attach({ ...body, network }))
      return (await withClients({ requests, share }, node.catalog, [view]))[0]!
    },
  }),
  route({
    ...get,
    summary: "Show an endpoint by id, name or <workload>.<network>",
    async handle({ node, params, requests, share }) {
      const catalog = node.catalog.findEndpoint(params.ref!) ? node.catalog : await node.completeCatalog(null)
      const view = withDoubt(node, catalog, endpointView(catalog, catalog.get("endpoints", params.ref!)))
      return (await withClients({ requests, share }, catalog, [view]))[0]!
    },
  }),
  route({
    ...remove,
    operationId: "detachEndpoint",
    summary: "Detach an endpoint of this node",
    requirement: "write",
    change: "detach",
    handle: ({ dataplane, endpoints, params, tenant }) =>
      dataplane.closingPorts(() => endpoints.detach(params.ref!, tenant)),
  }),
  route({
    method: "POST",
    path: "/api/v1/endpoints/:ref/free",
    operationId: "freeEndpoint",
    summary: "Take an endpoint from a failed node; a workload's name stands for all its endpoints",
    requirement: "write",
    query: z.strictObject({ network: z.string().optional() }),
    answer: { status: 204 },
    change: "endpoint rm",
    async handle({ node, endpoints, params, query, waitFor }) {
      const network = query.network === undefined ? null : node.catalog.get("networks", query.network)
      const catalog = await node.completeCatalog(null)
      const named = catalog.endpointsNamed(params.ref!).filter(({ networkId }) => !network || networkId === network.id)
      const reference = network ? `${params.ref} on network ${network.name}` : params.ref!
      if (named.length === 0) throw notFound("endpoint", reference, catalog.namesOf("endpoints"))
      requireFeature(catalog, "takeovers", "endpoint rm")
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
      [...node.catalog.records("takeovers").values()].map((each) => takeoverViewSchema.parse(each)),
  }),
]

function withDoubt({ findings = NO_FINDINGS }: LocalNode, catalog: Catalog, view: EndpointView): EndpointView {
  const endpoint = catalog.endpoints.get(view.id)!
  return findings.mayBeOutdated(endpoint) || isSilent(findings.reachOf(endpoint)) ? { ...view, unverified: true } : view
}
