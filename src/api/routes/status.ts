/** `/api/v1/status` and `/healthz`: the health of this node and its cluster. */
import { statusViewSchema } from "../../model/node.ts"
import { type Route, route } from "../route.ts"

export const statusRoutes: Route[] = [
  route({
    method: "GET",
    path: "/api/v1/status",
    operationId: "getStatus",
    summary: "Health of this node, and facts about it and its cluster",
    requirement: "read",
    spansTenants: true,
    answer: { status: 200, schema: statusViewSchema },
    handle: ({ health }) => health.status(),
  }),
  route({
    method: "GET",
    path: "/healthz",
    operationId: "getHealth",
    summary: "`ok`, or 503 with the codes of the problems",
    requirement: "open",
    answer: { status: 200, type: "text/plain" },
    async handle(call) {
      const { health, problems } = await call.health.status()
      if (health === "ok") return new Response("ok\n")
      return new Response(`degraded: ${problems.map(({ code }) => code).join(" ")}\n`, { status: 503 })
    },
  }),
]
