/** Tenants in a cluster of this build and a release before the last. */
import { describeMixedTenants } from "../../compat/mixed-tenants.ts"
import { LAST_RELEASE, releasedProgram } from "../../compat/released.ts"
import { RELEASES_WITH_TENANTS } from "../../compat/tenant-fixture.ts"
import { isRoot, NOT_ROOT } from "../../support/needs.ts"

for (const release of RELEASES_WITH_TENANTS.filter((each) => each !== LAST_RELEASE))
  describeMixedTenants(release, isRoot ? releasedProgram(release) : { missing: NOT_ROOT })
