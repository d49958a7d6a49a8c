/** Tenants in a cluster of the last release and this build. */
import { isRoot, NOT_ROOT } from "../support/needs.ts"
import { describeMixedTenants } from "./mixed-tenants.ts"
import { LAST_RELEASE, releasedProgram } from "./released.ts"

describeMixedTenants(LAST_RELEASE, isRoot ? releasedProgram(LAST_RELEASE) : { missing: NOT_ROOT })
