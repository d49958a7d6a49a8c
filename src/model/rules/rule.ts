/**
 * A rule allows connections between the workloads of a closed network. Rules only allow, so their order has no meaning.
 */
import { appliedSchema, originFields } from "../file/origin.ts"
import * as z from "zod"
import { warningsField } from "../nodes/node.ts"

/** The length of a rule's hexadecimal id. It is short enough that every listing and message has the whole id. */
export const RULE_ID_CHARS = 16

/** The body of `POST /api/v1/rules`. */
export const ruleSpecSchema = z.strictObject({
  network: z.string(),
  from: z.string(),
  to: z.string(),
  /** The allowed ports, each `N[-M][/tcp|udp]` or `icmp`. Without any, the rule allows everything. */
  ports: z.array(z.union([z.string(), z.int()])).optional(),
})
export type RuleSpec = z.infer<typeof ruleSpecSchema>

/**
 * A stored rule, with its texts as `ruleSettings` normalises them. Its id is derived from these texts and the network.
 * Only its files can change.
 */
export const ruleRecordSchema = z.object({
  id: z.string().length(RULE_ID_CHARS),
  networkId: z.string(),
  from: z.string(),
  to: z.string(),
  ports: z.array(z.string()),
  /** Set if the labels `ovl.rule.*` of its clients define the rule. It ends with the last of them. */
  fromLabels: z.literal(true).optional(),
  ...originFields,
  applied: appliedSchema.optional(),
  created: z.string(),
  /** The time at which an `ovl apply` file last adopted the rule. */
  updated: z.string().optional(),
})
export type RuleRecord = z.infer<typeof ruleRecordSchema>

export const ruleViewSchema = ruleRecordSchema.omit({ networkId: true, applied: true }).extend({
  network: z.string(),
  /** The network's tenant; left out for `default`. */
  tenant: z.string().optional(),
  ...warningsField,
})
export type RuleView = z.infer<typeof ruleViewSchema>
