/** `/api/v1/tokens`: tokens for joining nodes and for API access over TCP. The secret is returned only at creation. */
import { requireFeature } from "../../model/features.ts"
import { type TokenCreated, tokenCreatedSchema } from "../../model/node.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"

const { list, create, remove } = standardRoutes("tokens")

export const tokenRoutes: Route[] = [
  route({
    ...list,
    summary: "List all tokens, without their secrets",
    handle: ({ node }) => node.cluster.listTokens(),
  }),
  route({
    ...create,
    summary: "Create a token; by default for role client, 24 hours and any number of uses",
    answer: { status: 201, schema: tokenCreatedSchema },
    object: ({ result }) => (result as TokenCreated | null)?.id ?? "",
    tenantIn: ({ tenant }) => tenant,
    handle({ node, body }) {
      // The leader checks too, but an older one would not name the nodes.
      if (body.access || body.tenants)
        requireFeature(node.catalog, "tenants", "token create with --access or --limited")
      return node.cluster.createToken(body)
    },
  }),
  route({
    ...remove,
    path: "/api/v1/tokens/:id",
    operationId: "revokeToken",
    summary: "Revoke a token",
    handle: ({ node, params }) => node.cluster.removeToken({ id: params.id! }),
  }),
]
