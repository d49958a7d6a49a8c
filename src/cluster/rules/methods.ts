/** The calls that add and remove rules: rows of `METHODS`. */
import * as z from "zod"
import { ruleRecordSchema, ruleSpecSchema } from "../../model/rules/rule.ts"
import { authorField, idSchema as id, method, revisionAnswer, revisionSchema as revision } from "../rpc/schemas.ts"

export const RULE_METHODS = {
  /** Adds a rule to a network. Errors: network_not_found, rule_invalid, selector_invalid, records_exhausted. */
  addRule: method({
    requires: "admin",
    params: ruleSpecSchema.omit({ network: true }).extend({ networkId: id, ...authorField }),
    answer: z.object({ rule: ruleRecordSchema, revision }),
    repeatable: true,
  }),
  /**
   * Adds the rules that the labels of the endpoint `id` define, if its network allows that. Errors: endpoint_not_found,
   * records_exhausted.
   */
  addLabelRules: method({
    requires: "tenant",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    repeatable: true,
    endpoints: (params) => [params.id],
  }),
  /** Removes a rule. Errors: rule_not_found. */
  removeRule: method({
    requires: "admin",
    params: z.strictObject({ id, ...authorField }),
    answer: revisionAnswer,
  }),
}
