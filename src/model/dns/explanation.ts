/** Where a name leads and why, as `ovl name resolve` shows it. */
import * as z from "zod"
import { DOMAIN_NAME_MAX_CHARS } from "../endpoints/endpoint.ts"
import { idSchema } from "../field-schemas.ts"

export const askedNameSchema = z.string().min(1).max(DOMAIN_NAME_MAX_CHARS)

/** Asks a node what a name gives to one of its workloads, on all networks of that workload or on one. */
export const explainTaskSchema = z.object({
  endpointId: idSchema,
  name: askedNameSchema,
  networkId: idSchema.optional(),
})
export type ExplainTask = z.infer<typeof explainTaskSchema>

/** An address of an answer. The other fields are left out where they do not apply, as for an address of a record. */
const targetSchema = z.object({
  address: z.string(),
  workload: z.string().optional(),
  service: z.string().optional(),
  node: z.string().optional(),
  network: z.string().optional(),
})
export type NameTarget = z.infer<typeof targetSchema>

export const explanationSchema = z.object({
  /** The network of the asker. It is left out if the asker is a given workload. */
  network: z.string().optional(),
  targets: z.array(targetSchema),
  /** A word for programs, such as `project`. `why` says the same in a sentence. */
  reason: z.string(),
  why: z.string(),
})
export type Explanation = z.infer<typeof explanationSchema>
