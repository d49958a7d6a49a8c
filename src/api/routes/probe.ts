/** `/api/v1/probe`: whether VXLAN packets pass between this node and others, separately for each direction. */
import * as z from "zod"
import { probeRequestSchema, probeViewSchema } from "../../model/diagnostics/probe.ts"
import { type Route, route } from "../route.ts"

export const probeRoutes: Route[] = [
  route({
    method: "POST",
    path: "/api/v1/probe",
    operationId: "probePaths",
    summary:
      "Probe the paths to and from another node, or all: on the VXLAN port, with small and with full-size frames",
    requirement: "full",
    body: probeRequestSchema,
    answer: { status: 200, schema: z.array(probeViewSchema) },
    handle: ({ probes, body }) => probes.probe(body.node ?? null),
  }),
]
