/** Pings between workloads of any nodes; the node of the source workload sends the packets. */
import * as z from "zod"
import type { Services } from "../../agent/services.ts"
import {
  type PingLine,
  type PingRequest,
  pingNetworkRequestSchema,
  pingNetworkViewSchema,
  pingRequestSchema,
  pingViewSchema,
} from "../../model/diagnostics/ping.ts"
import { type Route, route, flagSchema } from "../route.ts"

export const pingRoutes: Route[] = [
  route({
    method: "POST",
    path: "/api/v1/ping",
    operationId: "ping",
    summary:
      "Ping from a workload of any node to another workload of the same network or to an address; with follow, JSON lines: the pair, each answer, and finally the whole result",
    requirement: "full",
    query: z.strictObject({ follow: flagSchema }),
    body: pingRequestSchema,
    answer: { status: 200, schema: pingViewSchema },
    handle: ({ pinger, body, query }) => (query.follow ? streamPing(pinger, body) : pinger.ping(body)),
  }),
  route({
    method: "POST",
    path: "/api/v1/networks/:ref/ping",
    operationId: "pingNetwork",
    summary: "Ping between all pairs of workloads of a network",
    requirement: "full",
    body: pingNetworkRequestSchema,
    answer: { status: 200, schema: pingNetworkViewSchema },
    handle: ({ pinger, params, body }) => pinger.pingNetwork(params.ref!, body),
  }),
]

/** Rejects with an error before the first line; later errors abort the stream. */
async function streamPing(pinger: Services["pinger"], request: PingRequest): Promise<Response> {
  const encoder = new TextEncoder()
  const lines = new TransformStream<PingLine, Uint8Array>({
    transform: (line, controller) => controller.enqueue(encoder.encode(`${JSON.stringify(line)}\n`)),
  })
  const writer = lines.writable.getWriter()
  // Writing fails after the client has disconnected; the ping ends by itself.
  const ignore = () => {}
  const started = Promise.withResolvers<void>()
  const work = pinger.ping(request, (line) => {
    writer.write(line).catch(ignore)
    started.resolve()
  })
  work.then(
    () => writer.close().catch(ignore),
    (error) => {
      writer.abort(error).catch(ignore)
      started.reject(error)
    },
  )
  await started.promise
  return new Response(lines.readable, { headers: { "Content-Type": "application/x-ndjson" } })
}
