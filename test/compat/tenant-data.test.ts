/** This build opens the tenant of the last release. */
import { LAST_RELEASE } from "./released.ts"
import { describeStoredTenant } from "./stored-tenant.ts"

describeStoredTenant(LAST_RELEASE)
