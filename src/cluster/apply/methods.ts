/** The calls that apply a file: rows of `METHODS`. */
import * as z from "zod"
import { applyRequestSchema, applyViewSchema, fileSourceSchema } from "../../model/file/apply.ts"
import { undoScopeSchema } from "../../model/history/undo-request.ts"
import { tenantNameSchema } from "../../model/tenants/tenant.ts"
import { authorField, idSchema as id, method, revisionSchema as revision } from "../rpc/schemas.ts"

/** The time limit of an apply. The largest file takes seconds, and may have to wait for another file. */
const APPLY_MAX_MS = 60_000

export const APPLY_METHODS = {
  /** Applies a file. The answer includes the parameters for a following `awaitChange`. Errors: see `apply/apply.ts`. */
  applyFile: method({
    requires: "admin",
    params: applyRequestSchema.omit({ path: true, force: true }).extend({
      source: fileSourceSchema.optional(),
      tenant: tenantNameSchema.optional(),
      /** True if the caller is a tenant and not an administrator. */
      isByTenant: z.boolean().optional(),
      /** Set if the file takes a change back. */
      undo: undoScopeSchema.optional(),
      ...authorField,
    }),
    answer: applyViewSchema.extend({
      networkIds: z.array(id).nullable(),
      serviceIds: z.array(id),
      stopsTraffic: z.boolean(),
      revision,
    }),
    durationMs: () => APPLY_MAX_MS,
  }),
}
