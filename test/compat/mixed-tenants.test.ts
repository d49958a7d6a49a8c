/** Tenants in a cluster of this build and a release that has their quotas. */
import { isRoot, NOT_ROOT } from "../support/needs.ts"
import { describeMixedTenants } from "./mixed-tenants.ts"
import { releasedProgram, releasesSince } from "./released.ts"

for (const release of releasesSince("0.4.0"))
  describeMixedTenants(release, isRoot ? releasedProgram(release) : { missing: NOT_ROOT })
