/** The calls about changes that the store has lost: rows of `METHODS`. */
import * as z from "zod"
import { differencesSchema } from "../../model/store/lost-changes.ts"
import { idSchema, method } from "../rpc/schemas.ts"

export const LOSS_METHODS = {
  /** Records that the store lacks changes which the node has seen. The answer to `info` then includes the report. */
  reportLoss: method({
    requires: "node",
    params: z.strictObject({
      nodeId: idSchema,
      differences: differencesSchema,
      isAfterRecovery: z.boolean().optional(),
      isAfterRestore: z.boolean().optional(),
    }),
    answer: z.null(),
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** Deletes the reports of lost changes. `accepted` is false if there were no reports. */
  acceptLoss: method({
    requires: "admin",
    params: z.null(),
    answer: z.object({ accepted: z.boolean() }),
  }),
}
