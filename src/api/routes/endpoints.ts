/** `/api/v1/endpoints`: lists the endpoints of all nodes; creates and removes those of this node. */
import * as z from "zod"
import { attachSpecSchema, type EndpointView, endpointViewSchema } from "../../model/endpoint.ts"
import { endpointView, endpointViews } from "../../model/views.ts"
import { findNetwork } from "./find.ts"
import { type Route, route } from "../route.ts"
import { notFound } from "../../model/lookup.ts"

export const endpointRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/endpoints",
    operationId: "listEndpoints",
    summary: "List the endpoints of all nodes, or of one network",
    requirement: "read",
    query: z.strictObject({ network: z.string().optional() }),
    answer: { status: 200, schema: z.array(endpointViewSchema) },
    async handle({ node, query }) {
      const network = query.network === undefined ? null : findNetwork(node, query.network)
      const catalog = await node.completeCatalog(network && [network.id])
      return endpointViews(catalog, network ? catalog.endpointsOf(network.id) : catalog.endpoints.values())
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/endpoints",
    operationId: "attachEndpoint",
    summary: "Attach a network namespace of this node, given by its path or by the pid of a process in it",
    requirement: "full",
    body: attachSpecSchema,
    answer: { status: 201, schema: endpointViewSchema },
    change: "attach",
    object: ({ body, result }) => (result as EndpointView | null)?.name ?? body.name ?? "",
    async handle({ node, endpoints, body }) {
      return endpointView(node.catalog, await endpoints.attach(body))
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/endpoints/:ref",
    operationId: "getEndpoint",
    summary: "Show an endpoint by id, name or <workload>.<network>",
    requirement: "read",
    answer: { status: 200, schema: endpointViewSchema },
    async handle({ node, params }) {
      const known = node.catalog.findEndpoint(params.ref!)
      const catalog = known ? node.catalog : await node.completeCatalog(null)
      const endpoint = known ?? catalog.findEndpoint(params.ref!)
      if (endpoint) return endpointView(catalog, endpoint)
      throw notFound("endpoint", params.ref!, catalog.namesOf("endpoints"))
    },
  }),
  route({
    method: "DELETE",
    path: "/api/v1/endpoints/:ref",
    operationId: "detachEndpoint",
    summary: "Detach an endpoint of this node",
    requirement: "full",
    answer: { status: 204 },
    change: "detach",
    async handle({ endpoints, params }) {
      await endpoints.detach(params.ref!)
    },
  }),
]
