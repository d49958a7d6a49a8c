/** Tenants in a cluster of this build and a release that has their quotas. */
import { isRoot, NOT_ROOT } from "../support/needs.ts"
import { describeMixedTenants } from "./mixed-tenants.ts"
import { releasedProgram, releasesWith } from "./released.ts"

for (const release of releasesWith("tenant_limits"))
  describeMixedTenants(release, isRoot ? releasedProgram(release) : { missing: NOT_ROOT })
