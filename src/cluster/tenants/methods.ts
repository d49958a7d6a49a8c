/** The calls for tenants: rows of `METHODS`. */
import * as z from "zod"
import {
  storedUsageSchema,
  tenantNameSchema,
  tenantRecordSchema,
  TENANTS_MAX,
  tenantSpecSchema,
} from "../../model/tenants/tenant.ts"
import { authorField, method, revisionAnswer, revisionSchema as revision } from "../rpc/schemas.ts"

/** The time limit of a forced removal of a tenant. Each network of the tenant takes at least one commit. */
const TENANT_REMOVAL_MAX_MS = 120_000

const tenantAnswer = z.object({ tenant: tenantRecordSchema, revision })

export const TENANT_METHODS = {
  /** Creates a tenant. Errors: see `tenants/`. */
  createTenant: method({ requires: "admin", params: tenantSpecSchema, answer: tenantAnswer }),
  updateTenant: method({
    requires: "admin",
    params: tenantSpecSchema,
    answer: tenantAnswer,
    repeatable: true,
  }),
  removeTenant: method({
    requires: "admin",
    /** `force` also removes everything that the tenant owns. */
    params: z.strictObject({ name: tenantNameSchema, force: z.boolean().optional(), ...authorField }),
    answer: revisionAnswer,
    durationMs: ({ force }) => (force ? TENANT_REMOVAL_MAX_MS : 0),
  }),
  /** Returns each tenant's usage of keys and sessions. */
  tenantUsage: method({
    requires: "tenant",
    params: z.strictObject({ names: z.array(tenantNameSchema).max(TENANTS_MAX) }),
    answer: z.array(storedUsageSchema.extend({ name: z.string() })),
    decidedBy: "any",
    repeatable: true,
  }),
}
