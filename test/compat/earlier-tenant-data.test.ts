/** This build opens the tenants of the releases before the last. A file of its own keeps them out of the suite `quick`. */
import { LAST_RELEASE } from "./released.ts"
import { describeStoredTenant } from "./stored-tenant.ts"
import { RELEASES_WITH_TENANTS } from "./tenant-fixture.ts"

for (const release of RELEASES_WITH_TENANTS.filter((each) => each !== LAST_RELEASE)) describeStoredTenant(release)
