/** `/api/v1/tokens`: tokens for joining nodes and for API access over TCP. The secret is returned only at creation. */
import * as z from "zod"
import { type TokenCreated, tokenCreatedSchema, tokenSpecSchema, tokenViewSchema } from "../../model/node.ts"
import { type Route, route } from "../route.ts"

export const tokenRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/tokens",
    operationId: "listTokens",
    summary: "List all tokens, without their secrets",
    requirement: "read",
    answer: { status: 200, schema: z.array(tokenViewSchema) },
    handle: ({ node }) => node.cluster.listTokens(),
  }),
  route({
    method: "POST",
    path: "/api/v1/tokens",
    operationId: "createToken",
    summary: "Create a token; by default for role client, 24 hours and any number of uses",
    requirement: "full",
    body: tokenSpecSchema,
    answer: { status: 201, schema: tokenCreatedSchema },
    change: "token create",
    object: ({ result }) => (result as TokenCreated | null)?.id ?? "",
    handle: ({ node, body }) => node.cluster.createToken(body),
  }),
  route({
    method: "DELETE",
    path: "/api/v1/tokens/:id",
    operationId: "revokeToken",
    summary: "Revoke a token",
    requirement: "full",
    answer: { status: 204 },
    change: "token rm",
    handle: ({ node, params }) => node.cluster.removeToken({ id: params.id! }),
  }),
]
