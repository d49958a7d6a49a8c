/** `/api/v1/tokens`: tokens for joining nodes and for API access over TCP. The secret is returned only at creation. */
import { OvlError } from "../../base/errors.ts"
import { type TokenCreated, tokenCreatedSchema, type TokenSpec, type TokenView } from "../../model/nodes/node.ts"
import { ALL_TENANTS } from "../../model/tenants/tenant.ts"
import { tokenIdOf, tokenViews } from "../../model/nodes/tokens.ts"
import { type ApiRoute, type RouteCall, route } from "../route.ts"
import { standardRoutes } from "./resource.ts"
import { settleRemoval } from "./settle.ts"

const { list, create, remove } = standardRoutes("tokens")

export const tokenRoutes: ApiRoute[] = [
  route({
    ...list,
    summary: "List all tokens, or with tenant those that reach only that tenant, without their secrets",
    spansTenants: true,
    handle: async (call) => tokenViews(await tokensOf(call), call.node.clusterState.nodes),
  }),
  route({
    ...create,
    summary:
      "Create a token; by default for role client, 24 hours and any number of uses. With access, it only opens the API; without, it only joins nodes. With tenant, it reaches only that tenant",
    answer: { status: 201, schema: tokenCreatedSchema },
    object: ({ result }) => (result as TokenCreated | null)?.id ?? "",
    tenancy: "scoped",
    spansTenants: true,
    isRefusedIfLimited: true,
    handle({ node, body, tenant, isWholeCluster, caller, user }) {
      const token = caller.grant ? tokenIdOf(caller.grant.token) : undefined
      const createdBy = { nodeId: node.id, node: node.name, token, user: user() }
      // The leader cannot add this, because a node of 0.6.0 asks for a server's token to log in to its page.
      const joinOnly = !body.access && !body.tenants ? true : body.joinOnly
      return node.cluster.createToken({ ...specFor(tenant, isWholeCluster, body), joinOnly, createdBy })
    },
  }),
  route({
    ...remove,
    path: "/api/v1/tokens/:id",
    operationId: "revokeToken",
    summary: "Revoke a token by its id, or by the token itself; with tenant, only one that reaches only that tenant",
    tenancy: "scoped",
    spansTenants: true,
    answer: { status: 204, mayWarn: true },
    object: ({ params }) => tokenIdOf(params.id!),
    async handle(call) {
      const { cluster, clusterState } = call.node
      const id = tokenIdOf(call.params.id!)
      if (!call.isWholeCluster && !(await tokensOf(call)).some((token) => token.id === id))
        throw tokenOfOthers(id, call.tenant)
      await cluster.removeToken({ id })
      // `removeToken` returns no revision. This node's revision suffices, because the leader extends the wait to its
      // own latest revision.
      const risk = "a server among them that runs without a leader, and its clients, still accept the token"
      return settleRemoval(call, { what: `token ${id}`, revision: clusterState.revision, risk })
    },
  }),
]

/**
 * Adds the request's tenant to a token's specification. The leader refuses a tenant in a token that joins a node as an
 * administrator, so such a token gets no tenant while `default` is the cluster's only tenant.
 */
function specFor(tenant: string, isWholeCluster: boolean, body: TokenSpec): TokenSpec {
  const staysAsItIs = tenant === ALL_TENANTS || body.tenants || (isWholeCluster && !body.access)
  return staysAsItIs ? body : { ...body, tenant }
}

async function tokensOf({ node, tenant, isWholeCluster }: RouteCall): Promise<TokenView[]> {
  const tokens = await node.cluster.listTokens()
  if (isWholeCluster) return tokens
  return tokens.filter((token) => (token.tenants ?? [token.tenant]).every((each) => each === tenant))
}

function tokenOfOthers(id: string, tenant: string): OvlError {
  return new OvlError("token_unknown", `token ${id}: not found among those of the tenant ${tenant}`, {
    kind: "not_found",
    hint: "see ovl token ls",
  })
}
