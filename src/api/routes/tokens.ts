/** `/api/v1/tokens`: tokens for joining nodes and for API access over TCP. The secret is returned only at creation. */
import { requireFeature } from "../../model/features.ts"
import { type TokenCreated, tokenCreatedSchema } from "../../model/node.ts"
import { ALL_TENANTS } from "../../model/tenant.ts"
import { creatorField, tokenIdOf, tokenViews } from "../../model/tokens.ts"
import { type Route, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { settleRemoval } from "./settle.ts"

const { list, create, remove } = standardRoutes("tokens")

export const tokenRoutes: Route[] = [
  route({
    ...list,
    summary: "List all tokens, without their secrets",
    handle: async ({ node }) => tokenViews(await node.cluster.listTokens(), node.catalog.nodes),
  }),
  route({
    ...create,
    summary: "Create a token; by default for role client, 24 hours and any number of uses",
    answer: { status: 201, schema: tokenCreatedSchema },
    object: ({ result }) => (result as TokenCreated | null)?.id ?? "",
    // A limited node does not know all tenants, and the leader refuses it any token.
    tenantIn: ({ tenant }, { catalog, id }) => (catalog.nodes.get(id)?.tenants ? ALL_TENANTS : tenant),
    handle({ node, body, caller, user }) {
      // The leader checks too, but an older one would not name the nodes.
      if (body.access || body.tenants)
        requireFeature(node.catalog, "tenants", "token create with --access or --limited")
      if (body.name !== undefined) requireFeature(node.catalog, "token_tracking", "token create --name")
      const token = caller.grant ? tokenIdOf(caller.grant.token) : undefined
      const creator = { nodeId: node.id, node: node.name, token, user: user() }
      return node.cluster.createToken({ ...body, ...creatorField(node.catalog.nodes, creator) })
    },
  }),
  route({
    ...remove,
    path: "/api/v1/tokens/:id",
    operationId: "revokeToken",
    summary: "Revoke a token by its id, or by the token itself",
    answer: { status: 204, mayWarn: true },
    object: ({ params }) => tokenIdOf(params.id!),
    async handle(call) {
      const { cluster, catalog } = call.node
      const id = tokenIdOf(call.params.id!)
      await cluster.removeToken({ id })
      // The call has no revision in its answer, but the leader goes on to wait for its own latest one.
      const risk = "a server among them that runs without a leader, and its clients, still accept the token"
      return settleRemoval(call, { what: `token ${id}`, revision: catalog.revision, risk })
    },
  }),
]
