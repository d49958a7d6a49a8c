/** `/api/v1/capture`: frames of networks, endpoints and nodes as pcapng. */
import { captureRequestSchema } from "../../model/diagnostics/capture.ts"
import { type Route, route } from "../route.ts"

const PCAPNG = "application/x-pcapng"

export const captureRoutes: Route[] = [
  route({
    method: "POST",
    path: "/api/v1/capture",
    operationId: "capture",
    summary: "Capture frames of networks, workloads and nodes as pcapng, until the client disconnects",
    requirement: "full",
    body: captureRequestSchema,
    answer: { status: 200, type: PCAPNG },
    // Changes nothing, but shows what workloads say to each other.
    change: "capture",
    object: ({ body }) => body.targets.join(" "),
    handle: async ({ capturer, body, signal }) =>
      new Response(await capturer.capture(body, signal), { headers: { "Content-Type": PCAPNG } }),
  }),
]
