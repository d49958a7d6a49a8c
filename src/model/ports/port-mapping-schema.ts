/** The schema of a published port. It is kept apart from the parser, so that the command line need not load zod. */
import * as z from "zod"
import { PORT_MAX } from "../../base/limits.ts"
import { portSchema } from "../field-schemas.ts"
import type { PortMapping } from "./port-mapping-text.ts"
import { SOURCES_MAX } from "./sources.ts"

export const portMappingSchema: z.ZodType<PortMapping> = z.object({
  protocol: z.enum(["tcp", "udp"]),
  address: z.string().nullable(),
  hostPort: portSchema,
  port: portSchema,
  count: z.int().min(1).max(PORT_MAX),
  publishFrom: z.array(z.string()).max(SOURCES_MAX).optional(),
})
