/** What a ping or a trace asks of a workload's node about a destination outside the cluster. */
import * as z from "zod"
import { DOMAIN_NAME_MAX_CHARS } from "../endpoints/endpoint.ts"
import { idSchema, ipSchema } from "../field-schemas.ts"

const name = z.string().max(DOMAIN_NAME_MAX_CHARS)
const address = ipSchema

export const lookUpTaskSchema = z.object({ endpointId: idSchema, name, family: z.literal([4, 6]).optional() })
export type LookUpTask = z.infer<typeof lookUpTaskSchema>

/** The first address of a name, or the reason why the workload gets none. */
export const lookUpResultSchema = z.union([z.object({ address }), z.object({ why: z.string().max(256) })])
export type LookUpResult = z.infer<typeof lookUpResultSchema>

export const egressQuestionSchema = z.object({
  endpointId: idSchema,
  address,
  /** The name that was just looked up for the address. */
  name: name.optional(),
  protocol: z.enum(["tcp", "udp", "icmp"]),
  port: z.int().optional(),
})
export type EgressQuestion = z.infer<typeof egressQuestionSchema>
