/** `/api/v1/status` and `/healthz`: the health of this node and its cluster. */
import { statusViewSchema } from "../../model/node.ts"
import { type Route, route } from "../route.ts"
import { shownStatus } from "../visibility.ts"

export const statusRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/status",
    operationId: "getStatus",
    summary: "Health of this node, and facts about it and its cluster",
    requirement: "read",
    spansTenants: true,
    answer: { status: 200, schema: statusViewSchema },
    async handle(call) {
      const status = shownStatus(call, await call.health.status())
      if (call.caller.tenants === null) return status
      const { node } = call
      return { ...status, endpoints: (await node.completeCatalog(null).catch(() => node.catalog)).endpoints.size }
    },
  }),
  route({
    method: "GET",
    path: "/healthz",
    operationId: "getHealth",
    summary: "`ok`, or 503 with the codes of the problems",
    requirement: "open",
    spansTenants: true,
    answer: { status: 200, type: "text/plain" },
    async handle(call) {
      const { health, problems } = shownStatus(call, await call.health.status())
      if (health === "ok") return new Response("ok\n")
      return new Response(`degraded: ${problems.map(({ code }) => code).join(" ")}\n`, { status: 503 })
    },
  }),
]
