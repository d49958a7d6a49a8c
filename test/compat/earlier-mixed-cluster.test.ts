/** Nodes of each release before the last and of this build work in one cluster. */
import { describeMixedCluster } from "./mixed-cluster.ts"
import { LAST_RELEASE, RELEASES } from "./released.ts"

for (const release of RELEASES.filter((each) => each !== LAST_RELEASE)) describeMixedCluster(release)
