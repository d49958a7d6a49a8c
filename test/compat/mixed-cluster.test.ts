/** Nodes of the last release and of this build work in one cluster. */
import { describeMixedCluster } from "./mixed-cluster.ts"
import { LAST_RELEASE } from "./released.ts"

describeMixedCluster(LAST_RELEASE)
