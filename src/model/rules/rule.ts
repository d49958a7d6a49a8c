/** A rule allows connections between members of a closed network. Rules only allow, so their order has no meaning. */
import * as z from "zod"
import { problemSchema } from "../node.ts"

/** Hexadecimal. Short enough that every listing and message has the whole id. */
export const RULE_ID_CHARS = 16

/** The body of `POST /api/v1/rules`. */
export const ruleSpecSchema = z.strictObject({
  network: z.string(),
  from: z.string(),
  to: z.string(),
  /** `N[-M][/tcp|udp]` or `icmp`. Left out or empty: everything. */
  ports: z.array(z.union([z.string(), z.int()])).optional(),
})
export type RuleSpec = z.infer<typeof ruleSpecSchema>

/** Only the origin of a rule changes. Its texts are those of `ruleSettings`, and its id follows from them and the network. */
export const ruleRecordSchema = z.object({
  id: z.string().length(RULE_ID_CHARS),
  networkId: z.string(),
  from: z.string(),
  to: z.string(),
  ports: z.array(z.string()),
  /** The `name` of the file of `ovl apply` that created or adopted it. */
  origin: z.string().optional(),
  created: z.string(),
  /** Of the last adoption. */
  updated: z.string().optional(),
})
export type RuleRecord = z.infer<typeof ruleRecordSchema>

export const ruleViewSchema = ruleRecordSchema.omit({ networkId: true }).extend({
  network: z.string(),
  /** Left out for `default`. */
  tenant: z.string().optional(),
  /** Only in the answer to a change, and only if there are any. */
  problems: z.array(problemSchema).optional(),
})
export type RuleView = z.infer<typeof ruleViewSchema>
