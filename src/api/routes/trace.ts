/** `/api/v1/trace`: packets between two workloads, hop by hop. */
import { traceRequestSchema, traceViewSchema } from "../../model/diagnostics/trace.ts"
import { type Route, route } from "../route.ts"

export const traceRoutes: Route[] = [
  route({
    method: "POST",
    path: "/api/v1/trace",
    operationId: "trace",
    summary: "Send packets from a workload of any node and report each hop, up to the first that is broken",
    requirement: "full",
    body: traceRequestSchema,
    answer: { status: 200, schema: traceViewSchema },
    handle: ({ trace, body }) => trace(body),
  }),
]
